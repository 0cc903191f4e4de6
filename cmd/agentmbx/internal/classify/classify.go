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
	adminRules = []errkind.Rule{
		{Kind: errkind.KindUsage, Matches: errkind.IsAnyOf(admin.ErrBadRequest)},
		{Kind: errkind.KindRefused, Matches: hasAdminKind("REFUSED")},
		{Kind: errkind.KindNotFound, Matches: hasAdminKind("NOT_FOUND")},
		{Kind: errkind.KindUnhealthy, Matches: hasAdminKind("UNHEALTHY")},
	}
	storeRules = []errkind.Rule{
		{Kind: errkind.KindRefused, Matches: errkind.IsAnyOf(store.ErrOtherKey, store.ErrNewerSchema, store.ErrNotAStore, sqlite.ErrInterrupted)},
		{Kind: errkind.KindRefused, Matches: errkind.IsAnyOf(postgres.ErrRejected, relay.ErrKeyLost, backup.ErrRefused)},
		{Kind: errkind.KindRefused, Matches: errkind.HasType[*sqlite.LockedError]},
		{Kind: errkind.KindNotFound, Matches: errkind.IsAnyOf(store.ErrNoStore)},
	}
	importRules = []errkind.Rule{
		{Kind: errkind.KindUnhealthy, Matches: errkind.IsAnyOf(store.ErrNotImportable, store.ErrNewerSchema)},
		{Kind: errkind.KindRefused, Matches: errkind.IsAnyOf(sqlite.ErrStoreExists, store.ErrInUse, relay.ErrKeyConflict)},
	}
	restoreRules = []errkind.Rule{
		{Kind: errkind.KindUsage, Matches: errkind.IsAnyOf(backup.ErrEncrypted)},
		{Kind: errkind.KindRefused, Matches: errkind.IsAnyOf(store.ErrBusy)},
	}
	outboxRules = []errkind.Rule{
		{Kind: errkind.KindRefused, Matches: errkind.IsAnyOf(file.ErrForeign, file.ErrNewer)},
		{Kind: errkind.KindNotFound, Matches: errkind.IsAnyOf(evidence.ErrNoEvent)},
	}
)

// Admin classifies an error of the admin API.
func Admin(err error) error { return errkind.Classify(err, adminRules) }

// Store classifies an error of locking or opening a store.
func Store(err error) error { return errkind.Classify(err, storeRules) }

// Import classifies an error of an import.
func Import(err error) error { return errkind.Classify(err, importRules, storeRules) }

// Restore classifies an error of a restore.
func Restore(err error) error {
	err = errkind.Classify(err, restoreRules, adminRules)
	if errkind.Of(err) != errkind.KindFailed {
		return err
	}
	return Store(err)
}

// Outbox classifies an error of an evidence outbox.
func Outbox(err error) error { return errkind.Classify(err, outboxRules) }

func hasAdminKind(word string) func(error) bool {
	return func(err error) bool { return admin.Kind(err) == word }
}
