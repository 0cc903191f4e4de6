package sqlite

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/merge"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/salvage"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// RestoreOptions holds the options of PrepareRestore.
type RestoreOptions struct {
	Epoch string    // the new epoch
	At    time.Time // the time of the restore
	// Now returns the time for the heartbeat. It is called last, so that the next start sees
	// a fresh heartbeat however long the restore took. If nil, At is used.
	Now     func() time.Time
	Consume string // a path restored through MBX_RELAY_RESTORE_FROM, or ""
	// Access lists the revocation records to merge as well as the current store, oldest first.
	// Each may be older or newer than the backup and the current store.
	Access []revocation.Record
	// Salvage takes the place of a current store that is damaged. The caller closes it.
	Salvage *Salvage
	// Key, if set, becomes the key of a backup that has another. The caller has
	// established that the backup's key is an earlier key of the same relay.
	Key wire.PrivateKey
	// KeepsInvites, if set, is called after a merge without losses. If it returns true, the open invites
	// for several uses stay open if Access has their state. Otherwise only an intact current store keeps any.
	KeepsInvites func(MergeResult) bool
	// Finish, if set, is called inside the transaction and returns the "restore" log entry.
	Finish func(MergeResult) ([]byte, error)
	// Alert, if set, is called after Finish and returns the alert for the operator.
	Alert func(MergeResult) store.Alert
	// Evidence, if set, returns the evidence event that records the restore.
	Evidence func(wire.PublicKey, MergeResult) (store.Evidence, error)
	// EvidenceIfOn writes that event only if the merged store records evidence.
	EvidenceIfOn bool
	// Disposable allows PrepareRestore to commit first and then check the result on two cores.
	// The caller must discard the file after any error.
	Disposable bool
	// MaxMailBytes limits how much the current store's queued mail may enlarge the file. Beyond
	// that, the merge fails with store.ErrFull. 0 means no limit.
	MaxMailBytes int64
	// WithoutMail only counts that mail, in MergeResult.NewerMail.
	WithoutMail bool
	// OffsiteMail, if set, reads the waiting mail in a bucket; see [merge.OffsiteMail]. What exceeds
	// MaxMailBytes is reported as a loss, and fails nothing.
	OffsiteMail func(has map[string]int64, add func([]store.Item) error) (losses []string, err error)
	// VerifiedSchema, if set, is the schema that the file had when it was verified, before
	// [MigrateVerified]. The check of the result then omits the dedup tables.
	VerifiedSchema int
}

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
	return dbfile.With(path, dbfile.PrivatePragmas, func(c *conn) error {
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
	return o.run(ctx, path, current, nil)
}

// run merges snapshot, if that is not nil, in place of the file current.
func (o RestoreOptions) run(ctx context.Context, path, current string, snapshot *dbfile.File) (MergeResult, error) {
	if err := revocation.ValidateAll(o.Access); err != nil {
		return MergeResult{}, err
	}
	opts := merge.Options{Epoch: o.Epoch, At: o.At, Now: o.Now, Consume: o.Consume, Records: o.Access, Key: o.Key, Disposable: o.Disposable,
		MaxMailBytes: o.MaxMailBytes, WithoutMail: o.WithoutMail, OffsiteMail: o.OffsiteMail, KeepsInvites: o.KeepsInvites,
		VerifiedSchema: o.VerifiedSchema, Snapshot: snapshot, Report: o.recordRestore}
	if o.Salvage != nil {
		opts.Salvage = o.Salvage.db
	}
	return merge.Run(ctx, path, current, opts)
}

// recordRestore writes the log entry, the alert and the evidence of a restore.
func (o RestoreOptions) recordRestore(t *tx, result MergeResult) error {
	if o.Finish != nil {
		receipt, err := o.Finish(result)
		if err != nil {
			return err
		}
		if err := t.AppendLog(o.At, "restore", receipt); err != nil {
			return err
		}
	}
	if o.Alert != nil {
		if err := t.AddAlert(o.Alert(result)); err != nil {
			return err
		}
	}
	if o.Evidence == nil {
		return nil
	}
	if o.EvidenceIfOn {
		if err := t.FlushCounters(); err != nil { // RecordsEvidence reads a total
			return err
		}
		if on, err := t.RecordsEvidence(); err != nil || !on {
			return err
		}
	}
	in, err := t.Info()
	if err != nil {
		return err
	}
	e, err := o.Evidence(in.RelayKey, result)
	if err != nil {
		return err
	}
	return t.AddEvidence(e)
}

// Salvage holds the readable rows of a damaged store in a temporary database, so
// that PrepareRestore can merge them as it would those of a sound store. Queued mail is not copied,
// so the damaged file must stay in place until then.
type Salvage struct{ db *salvage.DB }

// OpenSalvage reads what it can of the damaged store at path and of its WAL, and
// changes neither. Signed records that verify rejects are dropped. now dates rows
// that are rebuilt from indexes. It returns ErrNotAStore if no row can be read.
func OpenSalvage(ctx context.Context, path string, now time.Time, verify func(Signed) error) (*Salvage, error) {
	db, err := salvage.Open(ctx, path, now, verify)
	if err != nil {
		return nil, err
	}
	return &Salvage{db}, nil
}

// Info describes the damaged store. Fields that could not be read are zero, except
// Schema, which is then the newest.
func (s *Salvage) Info() store.Info { return s.db.Info }

// Close deletes the temporary database.
func (s *Salvage) Close() error { return s.db.Conn.Close() }
