// Package merge turns a backup file into the successor of a store. It preserves the mail,
// sender lists, history and other changes that were made after the backup, and has package
// revocation merge the revocation records.
package merge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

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

	Mail        int64 `json:"mail"`         // queued items that the backup lacked
	DamagedMail int64 `json:"damaged_mail"` // the part of NewerMail that was skipped as damaged
	// OffsiteMail is the part of Mail that came from the bucket.
	OffsiteMail int64 `json:"offsite_mail,omitempty"`

	After     store.Totals `json:"-"` // totals of the restored store
	NewerMail int64        `json:"-"` // queued in the replaced store, but neither in the backup nor merged
	HeldAgain int          `json:"-"` // held in the backup but not in the replaced store
	LostHosts []string     `json:"-"` // sorted names of the hosts that must enrol again, as far as they are known
	Invites   string       `json:"-"` // for an alert: names the open invites that were kept or closed
	Warnings  []string     `json:"-"`
	Holds     string       `json:"-"` // a warning that names the held items, if the replaced store cannot confirm their holds
	Losses    []string     `json:"-"` // the warnings about data that was not merged

	// LostApprovals are those of the LostHosts that only their approvals show, the latest first.
	LostApprovals []ApprovedHost `json:"-"`
	// LogResumes is the end of the period after the backup for which the log may lack entries.
	// It is zero if the replaced store covers all of that time.
	LogResumes time.Time `json:"-"`
}

// ErrReplaced marks an error that comes from the replaced store.
var ErrReplaced = errors.New("error in the replaced store")

// errBackup marks an error caused by the backup's contents.
var errBackup = errors.New("error in the backup")

// Run merges the store in the file current into the backup at path, as sqlite.PrepareRestore describes.
// snapshot, if not nil, takes the place of that file. It is in a read transaction, which the caller ends.
func Run(ctx context.Context, path, current string, snapshot *dbfile.File, o Options) (result Result, err error) {
	if err := revocation.ValidateAll(o.Access); err != nil {
		return result, err
	}
	from := snapshot
	if o.Salvage != nil {
		from = &o.Salvage.File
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
	backup.Schema = cmp.Or(o.VerifiedSchema, backup.Schema)
	c.Failed = nil
	if err := dbfile.Migrate(c, dbfile.MigrateOptions{Now: func() time.Time { return o.At }}); err != nil {
		return result, err
	}
	m := newMerger(c, o, backup.Schema)
	if from == nil {
		return m.run(ctx, path, current)
	}
	m.replaced, m.replacedSchema = tables.Reader{Conn: from.Conn}, from.Info.Schema
	result, err = m.run(ctx, path, from.Path)
	if o.Salvage == nil || m.replacedRecord == nil || !errors.Is(err, ErrReplaced) || !dbfile.Damaged(err) {
		return result, err
	}
	// A bad salvaged row must not cause the revocations to be lost.
	recordOnly := newMerger(c, o, backup.Schema)
	recordOnly.replacedRecord = m.replacedRecord
	recordOnly.addLoss("only revocations, denials, rotations and queued mail were merged from the replaced store, not its holds, sender lists or log: %.300s", err)
	return recordOnly.run(ctx, path, from.Path)
}

// merger holds the state of one Run.
type merger struct {
	tx             *tables.Tx         // writes to the copy of the backup
	replaced       tables.Reader      // reads the replaced store
	replacedSchema int                // 0 if there is no replaced store
	replacedRecord *revocation.Record // nil if there is no replaced store
	backupSchema   int                // the backup's schema before migration
	backupKey      wire.PublicKey     // the backup's key if rekey replaced it
	descends       bool               // the replaced store is a continuation of the backup
	maxPages       int64              // of the merged file, with its mail; 0 means no limit
	record         *revocation.Merger // merges the revocation records
	opts           Options
	result         Result
}

func newMerger(c *tables.Conn, o Options, backupSchema int) *merger {
	t := tables.NewTx(c, func() int64 { return math.MaxInt64 }, func() int64 { return o.At.UnixMilli() })
	return &merger{tx: t, opts: o, backupSchema: backupSchema}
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
	return m.result, m.finishAfterCheck(ctx, m.checker().RunOnPrivate(ctx, m.tx.Conn, path))
}

// checker returns the check of the merged store. A merge writes dedup rows as a serving relay
// does, except for a rekey, which rewrites them.
func (m *merger) checker() dbfile.Checker {
	return dbfile.Checker{SkipDedup: m.opts.VerifiedSchema != 0 && m.backupKey.IsZero()}
}

// checksAfterCommit reports whether no retry depends on rolling the merge back. A second
// connection can only check what is committed.
func (m *merger) checksAfterCommit() bool { return m.opts.Disposable && m.opts.Salvage == nil }

// finishAfterCheck sets the heartbeat if the check of the merged store found nothing.
func (m *merger) finishAfterCheck(ctx context.Context, checkErr error) error {
	if checkErr != nil {
		err := fmt.Errorf("the restored store failed its integrity check: %w", checkErr)
		if m.replacedSchema > 0 && errors.Is(err, store.ErrDamaged) { // the backup was consistent before the merge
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

// steps returns the steps of the merge. Their order matters: the seq floors must be raised
// before any seq is assigned, and the record's rotations must precede the steps that look data
// up by key. Mail must be in its queues before holds, discards and purges apply.
func (m *merger) steps() []revocation.Step {
	return slices.Concat(
		m.stepSince(1, "sequence floors", m.raiseSeqFloors),
		m.record.EntrySteps(),
		m.stepSince(1, "sender lists", m.mergeSenderLists),
		m.stepSince(1, "v1 encryption keys", m.mergeEncKeys),
		m.stepSince(1, "v2 encryption keys", m.mergeEncAds),
		m.mailSteps(),
		m.holdSteps(),
		[]revocation.Step{{What: "the waiting mail in the bucket", Merge: m.mergeOffsiteMail}},
		m.record.HoldSteps(),
		m.record.RemovalSteps(),
		m.stepSince(1, "jobs", m.forgetLostJobs),
		[]revocation.Step{{What: "the items that are held again", Merge: m.describeHeldAgain}},
		m.stepSince(5, "alerts", m.mergeAlerts),
		m.stepSince(5, "deliveries", m.mergeDeliveries),
		m.stepSince(6, "evidence", m.mergeEvidence),
		m.stepSince(8, "rollups", m.mergeRollups),
		m.stepSince(2, "runs", m.mergeRuns),
		[]revocation.Step{{What: "state", Merge: m.dropOutdatedState}},
		m.stepSince(2, "state", m.mergeRestoredPaths),
		m.stepSince(2, "state", m.copyState),
		[]revocation.Step{{What: "state", Merge: m.dropStateOfRemovedHosts}},
		m.stepSince(1, "log", m.mergeLog),
		m.record.LogSteps(),
		m.record.IndexSteps(),
		[]revocation.Step{{What: "hosts", Merge: m.findLostHosts}},
	)
}

// stepSince returns a step that reads the replaced store, or none if there is no such store or
// its schema is older than the given one.
func (m *merger) stepSince(schema int, what string, merge func() error) []revocation.Step {
	if m.replacedSchema < schema {
		return nil
	}
	return []revocation.Step{{What: what, Merge: merge}}
}

// withContext runs fn, interrupting its queries on both stores when ctx ends.
func (m *merger) withContext(ctx context.Context, fn func() error) error {
	if m.replacedSchema == 0 {
		return m.tx.Conn.During(ctx, fn)
	}
	return m.tx.Conn.During(ctx, func() error { return m.replaced.Conn.During(ctx, fn) })
}

// readReplacedRecord reads the replaced store's revocation record and its relation to the backup.
func (m *merger) readReplacedRecord() (err error) {
	if m.replacedSchema == 0 {
		return nil
	}
	rec, err := revocation.Read(m.replaced)
	if err != nil {
		return err
	}
	if m.opts.Salvage.Lost("deny") {
		// A lost denial may have replaced a lifted one, or come from a deny list that must be
		// applied again.
		rec.Lifted, rec.DenyLists = nil, nil
	}
	m.replacedRecord = &rec
	m.descends, err = m.descendsFromBackup()
	return err
}

// recordOptions returns the options for merging the revocation records.
func (m *merger) recordOptions() revocation.Options {
	o := revocation.Options{Tx: m.tx, At: m.opts.At, Records: m.opts.Access, Warn: m.addWarning,
		IsRestore: true, Epoch: m.opts.Epoch, BackupKey: m.backupKey}
	if m.replacedRecord != nil {
		o.Replaced = &revocation.ReplacedStore{
			Record:      *m.replacedRecord,
			Descends:    m.descends,
			Salvaged:    m.opts.Salvage != nil,
			LostDenials: m.opts.Salvage.Lost("deny"),
			LostHosts:   m.opts.Salvage.Lost("enrolments", "rotations"),
		}
	}
	return o
}

// replacedSupersedes reports whether these tables of the replaced store are newer than the
// backup's and complete. If so, a row that only the backup has was deleted since.
func (m *merger) replacedSupersedes(tables ...string) bool {
	return m.descends && !m.opts.Salvage.Lost(tables...)
}

func (m *merger) mergeAll(ctx context.Context) (err error) {
	if err := m.rebindBackup(); err != nil {
		return err
	}
	if err := m.readReplacedRecord(); err != nil {
		return err
	}
	if m.result.LogResumes, err = m.coveredSince("ops"); err != nil {
		return err
	}
	if err := m.dropStaleRows(); err != nil {
		return err
	}
	if m.record, err = revocation.NewMerger(m.recordOptions()); err != nil {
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
		m.endOpenRuns, m.setInitialState, m.settleInvites, m.reportRestore, m.tx.FlushCounters,
		func() error { return dbfile.ClearChecksum(m.tx.Conn) },
	); err != nil {
		return err
	}
	if m.checksAfterCommit() {
		return ctx.Err()
	}
	return m.finishAfterCheck(ctx, m.checker().Run(m.tx.Conn))
}

func (m *merger) runSteps(ctx context.Context) error {
	for _, step := range m.steps() {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := step.Run(); err != nil {
			return m.attributeError(err)
		}
	}
	n := m.record.Counts
	m.result.Revocations, m.result.Rotations = n.Revocations, n.Rotations
	m.result.Denials, m.result.DenyLists = n.Denials, n.DenyLists
	m.result.Held, m.result.Discarded = n.Held, n.Discarded
	return nil
}

// attributeError marks err as damage of the replaced store if one of its rows cannot be
// decoded or violates a constraint. Any other failed statement belongs to the store that
// ran it, and run marks those of the replaced store.
func (m *merger) attributeError(err error) error {
	if m.replacedSchema == 0 || m.replaced.Conn.Failed != nil || errors.Is(err, errBackup) || errors.Is(err, store.ErrFull) {
		return err
	}
	rejected := []int{sqlite3.SQLITE_CONSTRAINT, sqlite3.SQLITE_MISMATCH, sqlite3.SQLITE_TOOBIG}
	if failed := m.tx.Conn.Failed; failed != nil && !slices.Contains(rejected, sqlitefile.Code(failed)) {
		return err
	}
	return tables.Tag(tables.Tag(err, store.ErrDamaged), ErrReplaced)
}

// reportRestore reads the final totals and lets the caller record the restore.
func (m *merger) reportRestore() (err error) {
	if m.result.After, err = m.tx.Totals(); err != nil {
		return err
	}
	return m.opts.recordRestore(m.tx, m.result)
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

func (m *merger) addWarning(format string, args ...any) {
	m.result.Warnings = append(m.result.Warnings, fmt.Sprintf(format, args...))
}

// addLoss adds a warning about data of the replaced store or the bucket that was not merged.
func (m *merger) addLoss(format string, args ...any) {
	m.addWarning(format, args...)
	m.result.Losses = append(m.result.Losses, fmt.Sprintf(format, args...))
}

// settleInvites keeps or closes the open invites. It must follow every step that can add a loss.
func (m *merger) settleInvites() (err error) {
	keep := len(m.result.Losses) == 0 && m.opts.KeepsInvites != nil && m.opts.KeepsInvites(m.result)
	m.result.Invites, err = m.record.SettleInvites(keep)
	return err
}
