// Package merge turns a backup into the successor of a store. It preserves the revocations,
// denials, rotations, held items and other changes that were made after the backup.
package merge

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
	"github.com/agentmbx/agentmbx/relay/safefile"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/salvage"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Options configures [Run]. sqlite.Renewal documents the fields of the same names.
type Options struct {
	Epoch      string
	At         time.Time
	Now        func() time.Time
	Consume    string
	Access     []Access
	Salvage    *salvage.DB
	Key        wire.PrivateKey
	Disposable bool
	// Report records the restore in the merged store, after all tables are merged.
	Report func(*tables.Tx, Result) error
}

// Result counts what a restore merged from the replaced store.
type Result struct {
	Revocations   int `json:"revocations"`
	Denials       int `json:"denials"`
	DenyLists     int `json:"deny_lists"`
	SenderLists   int `json:"sender_lists"`
	EncAds        int `json:"enc_ads"`        // v1
	EncAdRecords  int `json:"enc_ad_records"` // v2
	SeqFloors     int `json:"seq_floors"`
	Rotations     int `json:"rotations"`
	Held          int `json:"held"`
	Discarded     int `json:"discarded"` // after the backup, which has them: held
	LogLines      int `json:"log_lines"`
	RestoredPaths int `json:"restored_paths"`
	Alerts        int `json:"alerts"`     // that nobody has been told yet
	Deliveries    int `json:"deliveries"` // of alerts, whatever became of them
	Evidence      int `json:"evidence"`   // events that were not delivered

	After     store.Totals `json:"-"` // of the renewed store
	NewerMail int64        `json:"-"` // queued in the replaced store, unknown to the backup
	HeldAgain int          `json:"-"` // held in the backup, no longer in the replaced store
	Warnings  []string     `json:"-"`
}

// ErrReplaced marks an error that comes from the replaced store.
var ErrReplaced = errors.New("error in the replaced store")

// errBackup marks an error of what the backup holds.
var errBackup = errors.New("error in the backup")

// Run merges the store in the file current into the backup at path, as sqlite.Renew describes.
func Run(ctx context.Context, path, current string, r Options) (done Result, err error) {
	var from *dbfile.File
	if r.Salvage != nil {
		from = &r.Salvage.File
	} else if current != "" {
		if from, err = dbfile.OpenFile(current, ""); err != nil {
			return done, tables.Tag(err, ErrReplaced)
		}
		defer func() { err = errors.Join(err, from.Conn.Close()) }()
	}
	if err := dbfile.CheckHeader(path); err != nil {
		return done, err
	}
	c, err := dbfile.Open(path, "rw", dbfile.PrivatePragmas)
	if err != nil {
		return done, err
	}
	defer func() {
		if !errors.Is(err, ErrReplaced) {
			err = dbfile.TranslateError(err, path)
		}
		if err = errors.Join(err, c.Close()); err == nil {
			err = safefile.Sync(path)
		}
	}()
	backup, _ := (tables.Reader{Conn: c}).Info() // migrate says what is wrong with it
	c.Failed = nil
	if err := dbfile.Migrate(c, dbfile.MigrateOptions{Now: func() time.Time { return r.At }}); err != nil {
		return done, err
	}
	y := newCarry(c, r, backup.Schema)
	if from == nil {
		return y.run(ctx, path, current)
	}
	y.from, y.schema = tables.Reader{Conn: from.Conn}, from.Info.Schema
	done, err = y.run(ctx, path, from.Path)
	if r.Salvage == nil || y.current == nil || !errors.Is(err, ErrReplaced) || !dbfile.Damaged(err) {
		return done, err
	}
	// A row that looked sound must not cost the revocations.
	only := newCarry(c, r, backup.Schema)
	only.current = y.current
	only.warn("only revocations, denials and rotations were merged from the replaced store, not its holds, sender lists or log: %.300s", err)
	return only.run(ctx, path, from.Path)
}

func newCarry(c *tables.Conn, r Options, backupSchema int) *carry {
	t := tables.NewTx(c, func() int64 { return math.MaxInt64 }, func() int64 { return r.At.UnixMilli() })
	return &carry{t: t, r: r, backup: backupSchema, records: r.Access, retired: map[wire.PublicKey]store.Enrolment{}}
}

// run merges into the file at path in one transaction, and checks the result. current
// names the replaced store in errors.
func (c *carry) run(ctx context.Context, path, current string) (Result, error) {
	c.t.Begin()
	if err := c.t.Conn.Run("BEGIN IMMEDIATE"); err != nil {
		return Result{}, err
	}
	if err := c.during(ctx, func() error { return c.renew(ctx) }); err != nil {
		if c.schema > 0 && c.from.Conn.Failed != nil && ctx.Err() == nil {
			err = tables.Tag(dbfile.TranslateError(err, current), ErrReplaced)
		}
		c.t.Conn.Failed = nil
		return Result{}, errors.Join(err, c.t.Conn.Run("ROLLBACK"))
	}
	if err := c.t.Conn.Run("COMMIT"); err != nil || !c.checksAfterCommit() {
		return c.done, err
	}
	rows, err := dbfile.OpenImmutable(path)
	if err != nil {
		return Result{}, err
	}
	// SQLite tests CHECK constraints only on a connection that can write.
	err = c.finish(ctx, dbfile.CheckParallel(ctx, c.t.Conn, rows, 0))
	return c.done, errors.Join(err, rows.Close())
}

// checksAfterCommit reports whether no retry depends on rolling the merge back. A second
// connection can only check what is committed.
func (c *carry) checksAfterCommit() bool { return c.r.Disposable && c.r.Salvage == nil }

// finish sets the heartbeat if the check of the merged store found nothing.
func (c *carry) finish(ctx context.Context, checkErr error) error {
	if checkErr != nil {
		err := fmt.Errorf("the restored store failed its integrity check: %w", checkErr)
		if c.schema > 0 && errors.Is(err, tables.ErrDamaged) { // the backup was consistent before the merge
			err = tables.Tag(err, ErrReplaced)
		}
		return err
	}
	now := c.r.At
	if c.r.Now != nil {
		now = c.r.Now()
	}
	return errors.Join(store.AdvanceHeartbeat(c.t, now), ctx.Err())
}

// carry is the work of one Run.
type carry struct {
	t         *tables.Tx              // on the copy of the backup
	from      tables.Reader           // of the replaced store
	schema    int                     // of the replaced store, 0 when there is none
	backup    int                     // schema of the backup, as it was taken
	descends  bool                    // the replaced store went on from what the backup holds
	still     map[store.ItemMark]bool // of the restored store: what the replaced one holds too
	current   *Access                 // of the replaced store, nil when there is none
	records   []Access
	retired   map[wire.PublicKey]store.Enrolment // keys that a rotation in a source revoked
	cutOff    []wire.PublicKey                   // keys that one source rotated to from a key that another revoked
	boundFrom wire.PublicKey                     // the backup's key if rekey replaced it
	r         Options
	done      Result
}

// sources are the access records and then that of the replaced store.
func (c *carry) sources() []Access {
	if c.current == nil {
		return c.records
	}
	return append(slices.Clone(c.records), *c.current)
}

// carriers take over one subject each, in an order that matters: no number is
// handed out before the floors stand; a name is free again once its revoked host
// gave it up; and what is told by key needs the rotations. since is the schema
// that the replaced store needs for it, or 0 for what is merged from every source.
var carriers = []struct {
	what  string
	since int
	carry func(*carry) error
}{
	{"sequence floors", 1, (*carry).floors},
	{"revocations", 0, (*carry).revocations},
	{"rotations", 0, (*carry).rotations},
	{"published rotations", 0, (*carry).publishedRotations},
	{"denials", 0, (*carry).denials},
	{"deny lists", 0, (*carry).denyLists},
	{"policies", 0, (*carry).policies},
	{"approvals", 0, (*carry).approvals},
	{"invites", 0, (*carry).invites},
	{"sender lists", 1, (*carry).senderLists},
	{"v1 encryption keys", 1, (*carry).encKeys},
	{"v2 encryption keys", 1, (*carry).encAds},
	{"held items", 2, (*carry).held},
	{"discarded items", 3, (*carry).discarded},
	{"newer mail", 1, (*carry).newerMail},
	{"forgotten hosts", 0, (*carry).forgotten},
	{"purged keys", 0, (*carry).purged},
	{"alerts", 5, (*carry).alerts},
	{"deliveries", 5, (*carry).deliveries},
	{"evidence", 6, (*carry).evidence},
	{"rollups", 8, (*carry).rollups},
	{"runs", 2, (*carry).runs},
	{"state", 2, (*carry).state},
	{"log", 1, (*carry).log},
	{"rekeys", 0, (*carry).formerKeys},
}

// during runs fn, whose queries of either store end with ctx.
func (c *carry) during(ctx context.Context, fn func() error) error {
	if c.schema == 0 {
		return c.t.Conn.During(ctx, fn)
	}
	return c.t.Conn.During(ctx, func() error { return c.from.Conn.During(ctx, fn) })
}

// readCurrent reads the replaced store's access state and its relation to the backup.
func (c *carry) readCurrent() (err error) {
	if c.schema == 0 {
		return nil
	}
	a, err := ReadAccess(c.from)
	if err != nil {
		return err
	}
	if c.r.Salvage.Lost("deny") {
		// A lost row may have replaced a lifted one, or come from a list that must be taken again.
		a.Lifted, a.DenyLists = nil, nil
	}
	c.current = &a
	c.descends, err = c.continues()
	return err
}

// supersedes reports whether a row that these tables of the replaced store lack was
// deleted after the backup.
func (c *carry) supersedes(tables ...string) bool { return c.descends && !c.r.Salvage.Lost(tables...) }

func (c *carry) renew(ctx context.Context) (err error) {
	if err := c.rekey(); err != nil {
		return err
	}
	if err := c.readCurrent(); err != nil {
		return err
	}
	if err := c.stale(); err != nil {
		return err
	}
	for _, k := range carriers {
		if err := ctx.Err(); err != nil {
			return err
		}
		if c.schema < k.since {
			continue
		}
		if err := k.carry(c); err != nil {
			return c.whose(fmt.Errorf("merge %s: %w", k.what, err))
		}
	}
	if c.r.Salvage != nil {
		c.done.Warnings = append(c.done.Warnings, c.r.Salvage.Warnings()...)
	}
	if err := tables.InOrder(
		func() error { return c.t.SetEpoch(c.r.Epoch) },
		c.endRuns, c.begin, c.report, c.t.FlushCounters,
		func() error { return dbfile.ClearChecksum(c.t.Conn) },
	); err != nil {
		return err
	}
	if c.checksAfterCommit() {
		return ctx.Err()
	}
	return c.finish(ctx, dbfile.Check(c.t.Conn, 0))
}

// whose marks an error of carrying that what is carried is at fault for: it does
// not fit, or cannot be decoded. A statement that failed is the fault of its own
// store otherwise, and run knows those of the replaced one.
func (c *carry) whose(err error) error {
	if c.schema == 0 || c.from.Conn.Failed != nil || errors.Is(err, errBackup) {
		return err
	}
	rejected := []int{sqlite3.SQLITE_CONSTRAINT, sqlite3.SQLITE_MISMATCH, sqlite3.SQLITE_TOOBIG}
	if failed := c.t.Conn.Failed; failed != nil && !slices.Contains(rejected, sqlitefile.Code(failed)) {
		return err
	}
	return tables.Tag(tables.Tag(err, tables.ErrDamaged), ErrReplaced)
}

// begin leaves the state a restored store starts with.
func (c *carry) begin() error {
	if c.r.Consume != "" {
		paths, err := dbfile.RestoredPaths(c.t.Reader)
		if err != nil {
			return err
		}
		paths[c.r.Consume] = c.r.At.UTC()
		if err := c.t.SetJSON(dbfile.StateRestoredPaths, paths); err != nil {
			return err
		}
	}
	if c.schema < 2 { // the issuer's keys may be out of date, but a clock jump may still apply
		if err := c.t.SetState(dbfile.StateIssuerKeys, nil); err != nil {
			return err
		}
	}
	return c.t.SetJSON(dbfile.StateJobRequest+"backup", "a restore")
}

// report reads the final totals and lets the caller record the restore.
func (c *carry) report() (err error) {
	if c.done.After, err = c.t.Totals(); err != nil {
		return err
	}
	return c.r.Report(c.t, c.done)
}

// floors keeps every sequence number above what either store handed out.
func (c *carry) floors() error {
	return c.from.Conn.Query(func(r tables.Row) error {
		raised, err := c.t.RaiseNextSeq(r.Key(0), r.Int(1))
		if raised {
			c.done.SeqFloors++
		}
		return err
	}, "SELECT target_pubkey, next_seq FROM seqs")
}

// newerMail counts the items queued in the replaced store that the backup lacks. Their
// senders must send them again. The relay's own notices do not count.
func (c *carry) newerMail() error {
	// A cancellable query costs a goroutine, so only the outer scan watches ctx.
	ctx := c.t.Conn.Context()
	c.t.Conn.Ctx = nil
	defer func() { c.t.Conn.Ctx = ctx }()
	count := func(r tables.Row) error {
		key, accepted := tables.DedupKeyOf(r), r.Time(3)
		if d, err := c.t.DedupRow(key.Sender, key.ItemID, key.Target); err == nil && d.Seq != 0 && !accepted.After(d.AcceptedAt) {
			return nil // the usual case: the backup has this item
		}
		d, acked, err := c.t.FindAcked(key, c.t.RecentKeys)
		if redelivered := acked && accepted.After(d.AcceptedAt); err == nil && (d.Seq == 0 || redelivered) {
			c.done.NewerMail++
		}
		return err
	}
	if c.r.Salvage != nil {
		return c.r.Salvage.EachQueued(ctx, count)
	}
	return c.from.Conn.Query(count, "SELECT sender_pubkey, item_id, target_pubkey, accepted_at FROM items WHERE kind <> ?", store.KindExpired)
}

// attempt undoes what fn did when it fails.
func (c *carry) attempt(fn func() error) error {
	if err := c.t.Conn.Run("SAVEPOINT attempt"); err != nil {
		return err
	}
	err := c.t.Call(fn)
	if err != nil && c.t.Conn.Failed == nil {
		if e := c.t.Conn.Run("ROLLBACK TO attempt"); e != nil {
			return errors.Join(err, e)
		}
	}
	if e := c.t.Conn.Run("RELEASE attempt"); e != nil {
		return errors.Join(err, e)
	}
	return err
}

func (c *carry) warn(format string, args ...any) {
	c.done.Warnings = append(c.done.Warnings, fmt.Sprintf(format, args...))
}
