package errkind

import (
	"errors"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/file"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// There is one list of rules for each source of errors, because the kind of an error depends
// on what was attempted. For example, a missing file is KindNotFound for a restore, but
// KindFailed for a store that is being opened. The first rule that matches applies.
var (
	adminRules = []rule{
		{KindUsage, isAnyOf(admin.ErrBadRequest)},
		{KindRefused, hasAdminKind("REFUSED")},
		{KindNotFound, hasAdminKind("NOT_FOUND")},
		{KindUnhealthy, hasAdminKind("UNHEALTHY")},
	}
	storeRules = []rule{
		{KindRefused, isAnyOf(sqlite.ErrOtherKey, sqlite.ErrNewerSchema, sqlite.ErrNotAStore, sqlite.ErrInterrupted)},
		{KindRefused, isAnyOf(postgres.ErrRejected, relay.ErrKeyLost, backup.ErrRefused)},
		{KindRefused, hasType[*sqlite.LockedError]},
		{KindNotFound, isAnyOf(sqlite.ErrNoStore)},
	}
	importRules = []rule{
		{KindUnhealthy, isAnyOf(sqlite.ErrNotImportable, sqlite.ErrNewerSchema)},
		{KindRefused, isAnyOf(sqlite.ErrStoreExists, sqlite.ErrInUse, relay.ErrKeyConflict)},
	}
	restoreRules = []rule{
		{KindUsage, isAnyOf(backup.ErrEncrypted)},
		{KindRefused, isAnyOf(sqlite.ErrBusy)},
	}
	hostRules = []rule{
		{KindRefused, hasType[*host.KeyMismatchError]},
		{KindNotFound, isAnyOf(host.ErrNoHome, account.ErrNoRecord, host.ErrNoPeer, host.ErrNotPaused, host.ErrNoRelay, host.ErrNoMessage, host.ErrNotQuarantined)},
		{KindNotFound, isAnyOf(host.ErrNoMailbox)},
		{KindTimeout, isAnyOf(host.ErrNoResponse)},
		{KindUsage, isAnyOf(host.ErrAmbiguousID, host.ErrBadLease, host.ErrBadLinkUses)},
		{KindUsage, isAnyOf(host.ErrBadMail, host.ErrBadName, host.ErrBadRelayKey, host.ErrBadTokenLife, host.ErrBadLinkLife, wire.ErrBadToken)},
		{KindRefused, isAnyOf(host.ErrUnsafe, host.ErrExists, host.ErrDaemonRuns, host.ErrOtherMachine, host.ErrForeignDB, host.ErrNewerDB)},
		{KindRefused, isAnyOf(host.ErrTaken, host.ErrPairRefused, host.ErrUnproven, host.ErrTooManyOpen, host.ErrGroupFull, host.ErrNotIntroducer)},
		{KindRefused, isAnyOf(host.ErrNotEnrolled, host.ErrLinkRefused, host.ErrOtherRelay, host.ErrTooManyLinks, host.ErrDeclined)},
		{KindRefused, isAnyOf(host.ErrNoMemberList)},
	}
	outboxRules = []rule{
		{KindRefused, isAnyOf(file.ErrForeign, file.ErrNewer)},
		{KindNotFound, isAnyOf(evidence.ErrNoEvent)},
	}
)

// FromAdmin classifies an error of the admin API.
func FromAdmin(err error) error { return classify(err, adminRules) }

// FromStore classifies an error of locking or opening a store.
func FromStore(err error) error { return classify(err, storeRules) }

// FromImport classifies an error of an import.
func FromImport(err error) error { return classify(err, importRules, storeRules) }

// FromRestore classifies an error of a restore.
func FromRestore(err error) error {
	err = classify(err, restoreRules, adminRules)
	if Of(err) != KindFailed {
		return err
	}
	return FromStore(err)
}

// FromHost classifies an error of a host.
func FromHost(err error) error { return classify(err, hostRules) }

// FromOutbox classifies an error of an evidence outbox.
func FromOutbox(err error) error { return classify(err, outboxRules) }

// rule gives a kind to the errors that it matches.
type rule struct {
	kind    Kind
	matches func(error) bool
}

// classify gives err the kind of the first rule that matches. Without one, it returns err.
func classify(err error, lists ...[]rule) error {
	for _, r := range slices.Concat(lists...) {
		if r.matches(err) {
			return With(r.kind, err)
		}
	}
	return err
}

func isAnyOf(targets ...error) func(error) bool {
	return func(err error) bool {
		return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
	}
}

func hasAdminKind(word string) func(error) bool {
	return func(err error) bool { return admin.Kind(err) == word }
}

func hasType[E error](err error) bool {
	_, ok := errors.AsType[E](err)
	return ok
}
