package sqlite

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/merge"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/salvage"
)

// RestoreOptions holds the options of [PrepareRestore]. [merge.Options] describes its fields.
type RestoreOptions = merge.Options

// MergeResult counts what a restore merged from the replaced store. [merge.Result] describes
// its fields.
type MergeResult = merge.Result

// ErrReplaced marks an error of [PrepareRestore] that comes from the replaced store and not
// from the new one. If the error is also [Damaged], a restore without that store can succeed.
var ErrReplaced = merge.ErrReplaced

// MigrateVerified does the part of [PrepareRestore] that does not depend on the current store. The
// file at path is a private copy of a backup of the given schema, and has passed [File.Check].
// It is not synced. After an error, discard it.
func MigrateVerified(ctx context.Context, path string, schema int) error {
	return dbfile.With(path, dbfile.PrivatePragmas, func(c *tables.Conn) error {
		if schema == len(dbfile.Migrations) {
			return c.During(ctx, func() error { return dbfile.CheckDedupConstraints(c) })
		}
		if err := dbfile.Migrate(c, dbfile.MigrateOptions{}); err != nil {
			return err
		}
		return dbfile.Checker{}.RunOnPrivate(ctx, c, path)
	})
}

// PrepareRestore turns the file at path, a private copy of a backup, into the successor
// of the closed store in the file current ("" for none). It sets a new epoch and heartbeat,
// requests a backup, merges the changes that a restore must preserve, and checks the
// result. On success the file is synced and has no journal.
//
// Unless o.Disposable is set, a merge that fails is rolled back. After a crash, discard
// the file.
func PrepareRestore(ctx context.Context, path, current string, o RestoreOptions) (MergeResult, error) {
	return merge.Run(ctx, path, current, nil, o)
}

// Salvage holds the readable rows of a damaged store in a temporary database, so
// that PrepareRestore can merge them as it would those of a sound store. Queued mail is not copied,
// so the damaged file must stay in place until then.
type Salvage = salvage.DB

// OpenSalvage reads what it can of the damaged store at path and of its WAL, and
// changes neither. Signed records that verify rejects are dropped. now dates rows
// that are rebuilt from indexes. It returns ErrNotAStore if no row can be read.
func OpenSalvage(ctx context.Context, path string, now time.Time, verify func(store.Signed) error) (*Salvage, error) {
	return salvage.Open(ctx, path, now, verify)
}
