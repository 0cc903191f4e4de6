// Package classify gives the errors of other packages their kinds, which decide exit codes.
package classify

import (
	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/file"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// There is one list of rules for each source of errors, because the kind of an error depends
// on what was attempted. For example, a missing file is KindNotFound for a restore, but
// KindFailed for a store that is being opened. The first rule that matches applies.
var (
	storeRules = []errkind.Rule{
		{Kind: errkind.ErrRefused, Matches: errkind.IsAnyOf(store.ErrOtherKey, store.ErrNewerSchema, store.ErrNotAStore, sqlite.ErrInterrupted)},
		{Kind: errkind.ErrRefused, Matches: errkind.IsAnyOf(postgres.ErrRejected, relay.ErrKeyLost, errkind.ErrRefused)},
		{Kind: errkind.ErrRefused, Matches: errkind.HasType[*sqlite.LockedError]},
		{Kind: errkind.ErrNotFound, Matches: errkind.IsAnyOf(store.ErrNoStore)},
	}
	importRules = []errkind.Rule{
		{Kind: errkind.ErrUnhealthy, Matches: errkind.IsAnyOf(store.ErrNotImportable, store.ErrNewerSchema)},
		{Kind: errkind.ErrRefused, Matches: errkind.IsAnyOf(sqlite.ErrStoreExists, store.ErrInUse, relay.ErrKeyConflict)},
	}
	restoreRules = []errkind.Rule{
		{Kind: errkind.ErrBadRequest, Matches: errkind.IsAnyOf(backup.ErrEncrypted)},
		{Kind: errkind.ErrRefused, Matches: errkind.IsAnyOf(store.ErrBusy)},
	}
	outboxRules = []errkind.Rule{
		{Kind: errkind.ErrRefused, Matches: errkind.IsAnyOf(file.ErrForeign, file.ErrNewer)},
		{Kind: errkind.ErrNotFound, Matches: errkind.IsAnyOf(evidence.ErrNoEvent)},
	}
)

// Admin gives an error of the admin API the kind that a remote caller would see, unless it has one.
func Admin(err error) error {
	kind := errkind.Of(admin.ErrorOfKind(admin.Kind(err), ""))
	if errkind.IsSet(err) || kind == errkind.ErrFailed {
		return err
	}
	return errkind.With(kind, err)
}

// Store classifies an error of locking or opening a store.
func Store(err error) error { return errkind.Classify(err, storeRules) }

// Import classifies an error of an import.
func Import(err error) error { return errkind.Classify(err, importRules, storeRules) }

// Restore classifies an error of a restore.
func Restore(err error) error {
	err = Admin(errkind.Classify(err, restoreRules))
	if errkind.Of(err) != errkind.ErrFailed {
		return err
	}
	return Store(err)
}

// Outbox classifies an error of an evidence outbox.
func Outbox(err error) error { return errkind.Classify(err, outboxRules) }
