package merge

import (
	"cmp"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// descendsFromBackup reports whether the replaced store is a continuation of the backup. It
// must have the same creation time and key, and its log must contain the backup's newest
// entry, ignoring entries that it may have pruned. A store that was since restored from an
// older backup has the same creation time but is not a continuation. Neither is a store
// with an older schema.
func (m *merger) descendsFromBackup() (bool, error) {
	inBackup, err := m.tx.Info()
	if err != nil {
		return false, err
	}
	inReplaced, err := m.replaced.Info()
	if err != nil || !inBackup.CreatedAt.Equal(inReplaced.CreatedAt) || inBackup.RelayKey != inReplaced.RelayKey || m.replacedSchema < m.backupSchema {
		return false, err
	}
	lines, err := m.tx.WholeLog()
	if err != nil {
		return false, err
	}
	now, err := m.replaced.WholeLog()
	if err != nil {
		return false, err
	}
	byID, oldest, kept := map[int64]store.Op{}, map[string]int64{}, map[string]int{}
	for _, l := range slices.Backward(now) {
		byID[l.ID], oldest[l.Op] = l, l.ID
		kept[l.Op]++
	}
	for _, l := range slices.Backward(lines) {
		if inReplaced, ok := byID[l.ID]; ok {
			return sameLogEntry(l, inReplaced), nil
		}
		if kept[l.Op] < store.LogKeep || l.ID > oldest[l.Op] {
			return false, nil
		}
	}
	return true, nil
}

// coveredSince returns the time from which a table of the replaced store has every change. It is the
// time of the restore if that store is missing, damaged or older than the backup, and zero if
// the table covers all of the time since the backup.
func (m *merger) coveredSince(table string) (time.Time, error) {
	if m.replacedSchema == 0 || m.opts.Salvage.Lost(table) {
		return m.opts.At, nil
	}
	if m.descends {
		return time.Time{}, nil
	}
	inBackup, err := m.tx.Info()
	if err != nil {
		return time.Time{}, err
	}
	inReplaced, err := m.replaced.Info()
	switch {
	case err != nil:
		return time.Time{}, err
	case inReplaced.Heartbeat.Before(inBackup.Heartbeat):
		return m.opts.At, nil
	case inReplaced.CreatedAt.After(inBackup.Heartbeat): // it started empty after the backup's store was lost
		return inReplaced.CreatedAt, nil
	}
	return time.Time{}, nil
}

func sameLogEntry(a, b store.Op) bool {
	return a.At.Equal(b.At) && a.Op == b.Op && string(a.Receipt) == string(b.Receipt)
}

// mergeLog combines the log entries of both stores, without duplicates. If the replaced
// store does not descend from the backup, the entries are sorted by time and get new IDs.
func (m *merger) mergeLog() error {
	inBackup, err := m.tx.WholeLog()
	if err != nil {
		return err
	}
	inReplaced, err := m.replaced.WholeLog()
	if err != nil {
		return err
	}
	type text struct{ at, op, receipt any }
	textOf := func(l store.Op) text { return text{l.At, l.Op, string(l.Receipt)} }
	known, next := map[text]bool{}, int64(1)
	for _, l := range inBackup {
		known[textOf(l)] = true
		next = max(next, l.ID+1)
	}
	all := slices.Clone(inBackup)
	for _, l := range inReplaced {
		next = max(next, l.ID+1)
		if !known[textOf(l)] {
			all = append(all, l)
			m.result.LogLines++
		}
	}
	if !m.descends {
		slices.SortStableFunc(all, func(a, b store.Op) int { return a.At.Compare(b.At) })
		for i := range all {
			all[i].ID = next + int64(i)
		}
	}
	if err := m.tx.Conn.Run("DELETE FROM ops"); err != nil {
		return err
	}
	for _, l := range all {
		if err := m.tx.Conn.Run("INSERT OR REPLACE INTO ops (id, at, op, receipt) VALUES (?, ?, ?, ?)", l.ID, l.At, l.Op, string(l.Receipt)); err != nil {
			return err
		}
	}
	return m.tx.Conn.Run(`DELETE FROM ops WHERE id IN (SELECT id FROM
		(SELECT id, row_number() OVER (PARTITION BY op ORDER BY id DESC) n FROM ops) WHERE n > ?)`, store.LogKeep)
}

func allRuns(r tables.Reader) ([]store.Run, error) {
	return r.Conn.Collect(tables.RunOf, "SELECT "+tables.RunColumns+" FROM job_runs ORDER BY id")
}

// mergeRuns keeps the replaced store's job history. If that store does not descend from the
// backup, it combines both histories in time order.
func (m *merger) mergeRuns() error {
	if err := m.finishBackupRun(); err != nil {
		return err
	}
	all, err := allRuns(m.replaced)
	if err != nil {
		return err
	}
	if !m.replacedSupersedes("job_runs") {
		inBackup, err := allRuns(m.tx.Reader)
		if err != nil {
			return err
		}
		next := int64(1)
		for _, r := range append(inBackup, all...) {
			next = max(next, r.ID+1)
		}
		same := func(a, b store.Run) bool {
			return a.Job == b.Job && a.Holder == b.Holder && a.StartedAt.Equal(b.StartedAt)
		}
		inBackup = slices.DeleteFunc(inBackup, func(old store.Run) bool {
			return slices.ContainsFunc(all, func(r store.Run) bool { return same(old, r) })
		})
		all = append(inBackup, all...)
		slices.SortStableFunc(all, func(a, b store.Run) int { return cmp.Or(a.StartedAt.Compare(b.StartedAt), cmp.Compare(a.ID, b.ID)) })
		for i := range all {
			all[i].ID = next + int64(i)
		}
	}
	if err := m.tx.Conn.Run("DELETE FROM job_runs"); err != nil {
		return err
	}
	for _, r := range all {
		m.markCrashed(&r)
		if err := m.tx.Conn.Run(`INSERT INTO job_runs (id, job, asked_by, holder, started_at, finished_at, outcome, detail)
			VALUES (?, ?, ?, ?, ?, ?, ?, ?)`, r.ID, r.Job, r.AskedBy, r.Holder, r.StartedAt, r.FinishedAt, r.Outcome, r.Detail); err != nil {
			return err
		}
	}
	return nil
}

const crashedDetail = "the process exited before the job finished"

// markCrashed marks an unfinished run as crashed.
func (m *merger) markCrashed(r *store.Run) {
	if r.FinishedAt.IsZero() {
		r.FinishedAt, r.Outcome, r.Detail = m.opts.At, store.OutcomeCrashed, crashedDetail
	}
}

// finishBackupRun records the success of the run that took the backup, which the backup itself
// can only show as unfinished. Its duration is unknown.
func (m *merger) finishBackupRun() error {
	checksum, err := dbfile.ReadPragma(m.tx.Reader, "user_version")
	if err != nil || checksum == 0 { // no run took a store that was only set aside
		return err
	}
	return m.tx.Conn.Run(`UPDATE job_runs SET finished_at = started_at, outcome = ?, detail = ?
		WHERE finished_at IS NULL AND id = (SELECT max(id) FROM job_runs WHERE job IN ('backup', 'backup-file'))`,
		store.OutcomeOK, "the store was restored from this backup")
}

// endOpenRuns marks the other runs that were in progress during the backup as crashed.
func (m *merger) endOpenRuns() error {
	if err := m.finishBackupRun(); err != nil {
		return err
	}
	return m.tx.Conn.Run("UPDATE job_runs SET finished_at = ?, outcome = ?, detail = ? WHERE finished_at IS NULL",
		m.opts.At, store.OutcomeCrashed, crashedDetail)
}

// mergeRollups merges the history of the replaced store. Where both stores have a period,
// one continues the other, so the larger count includes the smaller.
func (m *merger) mergeRollups() error {
	if err := m.replaced.Conn.Query(func(r tables.Row) error { return m.tx.PutRollup(tables.RollupOf(r), true) },
		"SELECT "+tables.RollupColumns+" FROM rollups"); err != nil {
		return err
	}
	// The stores have no common order of creation. Drop future periods first, then the oldest.
	if err := m.tx.Conn.Run(`UPDATE rollups SET n = o.n FROM
		(SELECT step, at, row_number() OVER (PARTITION BY step ORDER BY at <= ?, at) n FROM rollups) o
		WHERE o.step = rollups.step AND o.at = rollups.at`, m.opts.At); err != nil {
		return err
	}
	if err := m.tx.TrimRollups(time.Minute); err != nil {
		return err
	}
	return m.tx.TrimRollups(time.Hour)
}
