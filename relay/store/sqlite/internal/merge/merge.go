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
	Discarded     int `json:"discarded"` // items held because they were discarded after the backup
	LogLines      int `json:"log_lines"`
	RestoredPaths int `json:"restored_paths"`
	Alerts        int `json:"alerts"`     // not routed yet
	Deliveries    int `json:"deliveries"` // alert deliveries in any state
	Evidence      int `json:"evidence"`   // undelivered events

	After     store.Totals `json:"-"` // totals of the restored store
	NewerMail int64        `json:"-"` // queued in the replaced store but not in the backup
	HeldAgain int          `json:"-"` // held in the backup but not in the replaced store
	Warnings  []string     `json:"-"`
	Losses    []string     `json:"-"` // the warnings about rows of the replaced store that were not merged
}

// ErrReplaced marks an error that comes from the replaced store.
var ErrReplaced = errors.New("error in the replaced store")

// errBackup marks an error caused by the backup's contents.
var errBackup = errors.New("error in the backup")

// Run merges the store in the file current into the backup at path, as sqlite.Renew describes.
func Run(ctx context.Context, path, current string, r Options) (result Result, err error) {
	var from *dbfile.File
	if r.Salvage != nil {
		from = &r.Salvage.File
	} else if current != "" {
		if from, err = dbfile.OpenFile(current, ""); err != nil {
			return result, tables.Tag(err, ErrReplaced)
		}
		defer func() { err = errors.Join(err, from.Conn.Close()) }()
	}
	if err := dbfile.CheckHeader(path); err != nil {
		return result, err
	}
	c, err := dbfile.Open(path, "rw", dbfile.PrivatePragmas)
	if err != nil {
		return result, err
	}
	defer func() {
		if !errors.Is(err, ErrReplaced) {
			err = dbfile.TranslateError(err, path)
		}
		if err = errors.Join(err, c.Close()); err == nil {
			err = safefile.Sync(path)
		}
	}()
	backup, _ := (tables.Reader{Conn: c}).Info() // Migrate reports any error
	c.Failed = nil
	if err := dbfile.Migrate(c, dbfile.MigrateOptions{Now: func() time.Time { return r.At }}); err != nil {
		return result, err
	}
	m := newMerger(c, r, backup.Schema)
	if from == nil {
		return m.run(ctx, path, current)
	}
	m.replaced, m.replacedSchema = tables.Reader{Conn: from.Conn}, from.Info.Schema
	result, err = m.run(ctx, path, from.Path)
	if r.Salvage == nil || m.replacedAccess == nil || !errors.Is(err, ErrReplaced) || !dbfile.Damaged(err) {
		return result, err
	}
	// A bad salvaged row must not cause the revocations to be lost.
	accessOnly := newMerger(c, r, backup.Schema)
	accessOnly.replacedAccess = m.replacedAccess
	accessOnly.addLoss("only revocations, denials and rotations were merged from the replaced store, not its holds, sender lists or log: %.300s", err)
	return accessOnly.run(ctx, path, from.Path)
}

// IntoStore merges access records in a transaction of an open store of either backend, as
// sqlite.MergeAccess describes.
func IntoStore(ctx context.Context, t *tables.Tx, records []Access, at time.Time) (lacked int, warnings []string, err error) {
	m := &merger{tx: t, opts: Options{At: at}, records: records, retired: map[wire.PublicKey]store.Enrolment{}}
	if m.own, err = ReadAccess(t.Reader); err != nil {
		return 0, nil, err
	}
	for _, a := range records {
		lacked += m.own.Lacks(a, at)
	}
	if lacked > 0 {
		err = m.runSteps(ctx)
	}
	return lacked, m.result.Warnings, err
}

func newMerger(c *tables.Conn, r Options, backupSchema int) *merger {
	t := tables.NewTx(c, func() int64 { return math.MaxInt64 }, func() int64 { return r.At.UnixMilli() })
	return &merger{tx: t, opts: r, backupSchema: backupSchema, records: r.Access, retired: map[wire.PublicKey]store.Enrolment{}}
}

// run merges into the file at path in one transaction, and checks the result. current
// names the replaced store in errors.
func (m *merger) run(ctx context.Context, path, current string) (Result, error) {
	m.tx.Begin()
	if err := m.tx.Conn.Run("BEGIN IMMEDIATE"); err != nil {
		return Result{}, err
	}
	if err := m.withContext(ctx, func() error { return m.mergeAll(ctx) }); err != nil {
		if m.replacedSchema > 0 && m.replaced.Conn.Failed != nil && ctx.Err() == nil {
			err = tables.Tag(dbfile.TranslateError(err, current), ErrReplaced)
		}
		m.tx.Conn.Failed = nil
		return Result{}, errors.Join(err, m.tx.Conn.Run("ROLLBACK"))
	}
	if err := m.tx.Conn.Run("COMMIT"); err != nil || !m.checksAfterCommit() {
		return m.result, err
	}
	rows, err := dbfile.OpenImmutable(path)
	if err != nil {
		return Result{}, err
	}
	// SQLite tests CHECK constraints only on a connection that can write.
	err = m.finishAfterCheck(ctx, dbfile.CheckParallel(ctx, m.tx.Conn, rows, 0))
	return m.result, errors.Join(err, rows.Close())
}

// checksAfterCommit reports whether no retry depends on rolling the merge back. A second
// connection can only check what is committed.
func (m *merger) checksAfterCommit() bool { return m.opts.Disposable && m.opts.Salvage == nil }

// finishAfterCheck sets the heartbeat if the check of the merged store found nothing.
func (m *merger) finishAfterCheck(ctx context.Context, checkErr error) error {
	if checkErr != nil {
		err := fmt.Errorf("the restored store failed its integrity check: %w", checkErr)
		if m.replacedSchema > 0 && errors.Is(err, tables.ErrDamaged) { // the backup was consistent before the merge
			err = tables.Tag(err, ErrReplaced)
		}
		return err
	}
	now := m.opts.At
	if m.opts.Now != nil {
		now = m.opts.Now()
	}
	return errors.Join(store.AdvanceHeartbeat(m.tx, now), ctx.Err())
}

// merger holds the state of one Run.
type merger struct {
	tx             *tables.Tx              // writes to the copy of the backup
	replaced       tables.Reader           // reads the replaced store
	replacedSchema int                     // 0 if there is no replaced store
	backupSchema   int                     // the backup's schema before migration
	descends       bool                    // the replaced store is a continuation of the backup
	stillHeld      map[store.ItemMark]bool // restored items that the replaced store also holds
	own            Access                  // of tx before the merge
	replacedAccess *Access                 // nil if there is no replaced store
	records        []Access
	retired        map[wire.PublicKey]store.Enrolment // keys that a rotation in a source revoked
	backupKey      wire.PublicKey                     // the backup's key if rekey replaced it
	opts           Options
	result         Result
}

// accessSources returns the access records, followed by the replaced store's.
func (m *merger) accessSources() []Access {
	if m.replacedAccess == nil {
		return m.records
	}
	return append(slices.Clone(m.records), *m.replacedAccess)
}

// mergeSteps each merge one kind of data. Their order matters. The seq floors must be
// raised before any seq is assigned, a host must be revoked before its name is reused, and
// rotations must precede the steps that look data up by key. since is the schema that the
// replaced store needs for a step, or 0 if the step merges from every source.
var mergeSteps = []struct {
	what  string
	since int
	run   func(*merger) error
}{
	{"sequence floors", 1, (*merger).raiseSeqFloors},
	{"revocations", 0, (*merger).mergeRevocations},
	{"rotations", 0, (*merger).mergeRotations},
	{"keys of revoked hosts", 0, (*merger).revokeEscapedKeys},
	{"published rotations", 0, (*merger).mergePublishedRotations},
	{"denials", 0, (*merger).mergeDenials},
	{"deny lists", 0, (*merger).mergeDenyLists},
	{"policies", 0, (*merger).mergePolicies},
	{"invites", 0, (*merger).closeUnconfirmedInvites},
	{"admin tokens", 0, (*merger).revokeUnconfirmedTokens},
	{"sender lists", 1, (*merger).mergeSenderLists},
	{"v1 encryption keys", 1, (*merger).mergeEncKeys},
	{"v2 encryption keys", 1, (*merger).mergeEncAds},
	{"held items", 2, (*merger).mergeHeldItems},
	{"discarded items", 3, (*merger).holdDiscardedItems},
	{"holds and discards", 0, (*merger).holdWithheldItems},
	{"newer mail", 1, (*merger).countNewerMail},
	{"forgotten hosts", 0, (*merger).removeForgottenHosts},
	{"purged keys", 0, (*merger).repeatPurges},
	{"alerts", 5, (*merger).mergeAlerts},
	{"deliveries", 5, (*merger).mergeDeliveries},
	{"evidence", 6, (*merger).mergeEvidence},
	{"rollups", 8, (*merger).mergeRollups},
	{"runs", 2, (*merger).mergeRuns},
	{"state", 2, (*merger).mergeState},
	{"log", 1, (*merger).mergeLog},
	{"rekeys", 0, (*merger).logMissingRekeys},
}

// withContext runs fn, interrupting its queries on both stores when ctx ends.
func (m *merger) withContext(ctx context.Context, fn func() error) error {
	if m.replacedSchema == 0 {
		return m.tx.Conn.During(ctx, fn)
	}
	return m.tx.Conn.During(ctx, func() error { return m.replaced.Conn.During(ctx, fn) })
}

// readReplacedAccess reads the replaced store's access state and its relation to the backup.
func (m *merger) readReplacedAccess() (err error) {
	if m.replacedSchema == 0 {
		return nil
	}
	a, err := ReadAccess(m.replaced)
	if err != nil {
		return err
	}
	if m.opts.Salvage.Lost("deny") {
		// A lost denial may have replaced a lifted one, or come from a deny list that must be
		// applied again.
		a.Lifted, a.DenyLists = nil, nil
	}
	m.replacedAccess = &a
	m.descends, err = m.descendsFromBackup()
	return err
}

// replacedSupersedes reports whether a row that these tables of the replaced store lack was
// deleted after the backup.
func (m *merger) replacedSupersedes(tables ...string) bool {
	return m.descends && !m.opts.Salvage.Lost(tables...)
}

func (m *merger) mergeAll(ctx context.Context) (err error) {
	if err := m.rebindBackup(); err != nil {
		return err
	}
	if err := m.readReplacedAccess(); err != nil {
		return err
	}
	if err := m.dropStaleRows(); err != nil {
		return err
	}
	if m.own, err = ReadAccess(m.tx.Reader); err != nil {
		return err
	}
	if err := m.runSteps(ctx); err != nil {
		return err
	}
	if m.opts.Salvage != nil {
		for _, loss := range m.opts.Salvage.Warnings() {
			m.addLoss("%s", loss)
		}
	}
	if err := tables.InOrder(
		func() error { return m.tx.SetEpoch(m.opts.Epoch) },
		m.endOpenRuns, m.setInitialState, m.reportRestore, m.tx.FlushCounters,
		func() error { return dbfile.ClearChecksum(m.tx.Conn) },
	); err != nil {
		return err
	}
	if m.checksAfterCommit() {
		return ctx.Err()
	}
	return m.finishAfterCheck(ctx, dbfile.Check(m.tx.Conn, 0))
}

func (m *merger) runSteps(ctx context.Context) error {
	for _, step := range mergeSteps {
		if err := ctx.Err(); err != nil {
			return err
		}
		if m.replacedSchema < step.since {
			continue
		}
		if err := step.run(m); err != nil {
			return m.attributeError(fmt.Errorf("merge %s: %w", step.what, err))
		}
	}
	return nil
}

// attributeError marks err as damage of the replaced store if one of its rows cannot be
// decoded or violates a constraint. Any other failed statement belongs to the store that
// ran it, and run marks those of the replaced store.
func (m *merger) attributeError(err error) error {
	if m.replacedSchema == 0 || m.replaced.Conn.Failed != nil || errors.Is(err, errBackup) {
		return err
	}
	rejected := []int{sqlite3.SQLITE_CONSTRAINT, sqlite3.SQLITE_MISMATCH, sqlite3.SQLITE_TOOBIG}
	if failed := m.tx.Conn.Failed; failed != nil && !slices.Contains(rejected, sqlitefile.Code(failed)) {
		return err
	}
	return tables.Tag(tables.Tag(err, tables.ErrDamaged), ErrReplaced)
}

// setInitialState writes the state rows that a restored store starts with.
func (m *merger) setInitialState() error {
	if m.opts.Consume != "" {
		paths, err := dbfile.RestoredPaths(m.tx.Reader)
		if err != nil {
			return err
		}
		paths[m.opts.Consume] = m.opts.At.UTC()
		if err := m.tx.SetJSON(dbfile.StateRestoredPaths, paths); err != nil {
			return err
		}
	}
	if m.replacedSchema < 2 { // the issuer's keys may be out of date, but a clock jump may still apply
		if err := m.tx.SetState(dbfile.StateIssuerKeys, nil); err != nil {
			return err
		}
	}
	return m.tx.SetJSON(dbfile.StateJobRequest+"backup", "a restore")
}

// reportRestore reads the final totals and lets the caller record the restore.
func (m *merger) reportRestore() (err error) {
	if m.result.After, err = m.tx.Totals(); err != nil {
		return err
	}
	return m.opts.Report(m.tx, m.result)
}

// raiseSeqFloors keeps new sequence numbers above any that either store assigned.
func (m *merger) raiseSeqFloors() error {
	return m.replaced.Conn.Query(func(r tables.Row) error {
		raised, err := m.tx.RaiseNextSeq(r.Key(0), r.Int(1))
		if raised {
			m.result.SeqFloors++
		}
		return err
	}, "SELECT target_pubkey, next_seq FROM seqs")
}

// countNewerMail counts the items queued in the replaced store that the backup lacks. Their
// senders must send them again. The relay's own notices do not count.
func (m *merger) countNewerMail() error {
	// A cancellable query costs a goroutine, so only the outer scan watches ctx.
	ctx := m.tx.Conn.Context()
	m.tx.Conn.Ctx = nil
	defer func() { m.tx.Conn.Ctx = ctx }()
	count := func(r tables.Row) error {
		key, accepted := tables.DedupKeyOf(r), r.Time(3)
		if d, err := m.tx.DedupRow(key.Sender, key.ItemID, key.Target); err == nil && d.Seq != 0 && !accepted.After(d.AcceptedAt) {
			return nil // the usual case: the backup has this item
		}
		d, acked, err := m.tx.FindAcked(key, m.tx.RecentKeys)
		if redelivered := acked && accepted.After(d.AcceptedAt); err == nil && (d.Seq == 0 || redelivered) {
			m.result.NewerMail++
		}
		return err
	}
	if m.opts.Salvage != nil {
		return m.opts.Salvage.EachQueued(ctx, count)
	}
	return m.replaced.Conn.Query(count, "SELECT sender_pubkey, item_id, target_pubkey, accepted_at FROM items WHERE kind <> ?", store.KindExpired)
}

func (m *merger) addWarning(format string, args ...any) {
	m.result.Warnings = append(m.result.Warnings, fmt.Sprintf(format, args...))
}

// addLoss adds a warning about rows of the replaced store that were not merged.
func (m *merger) addLoss(format string, args ...any) {
	m.addWarning(format, args...)
	m.result.Losses = append(m.result.Losses, fmt.Sprintf(format, args...))
}
