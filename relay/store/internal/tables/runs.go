package tables

import (
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// RunColumns are the columns that RunOf reads.
const RunColumns = "id, job, asked_by, holder, started_at, finished_at, coalesce(outcome, ''), detail"

// RunOf converts a row of RunColumns.
func RunOf(row Row) store.Run {
	return store.Run{ID: row.Int(0), Job: row.Text(1), AskedBy: row.Text(2), Holder: row.Text(3),
		StartedAt: row.Time(4), FinishedAt: row.Time(5), Outcome: row.Text(6), Detail: row.Text(7)}
}

func (r Reader) Runs(job string, before int64, limit int) ([]store.Run, error) {
	query, args := "SELECT "+RunColumns+" FROM job_runs WHERE id < ? ORDER BY id DESC LIMIT ?", []any{upperBound(before), limit}
	if job != "" {
		query, args = "SELECT "+RunColumns+" FROM job_runs WHERE job = ? AND id < ? ORDER BY id DESC LIMIT ?", []any{job, upperBound(before), limit}
	}
	return r.Conn.Collect(RunOf, query, args...)
}

func (r Reader) LastRun(job, outcome string) (store.Run, error) {
	withOutcome, args := equalsOrNull("outcome", outcome, job)
	return r.Conn.findOne(RunOf,
		"SELECT "+RunColumns+" FROM job_runs WHERE job = ? AND "+withOutcome+" ORDER BY id DESC LIMIT 1", args...)
}

func (r Reader) Run(id int64) (store.Run, error) {
	return r.Conn.findOne(RunOf, "SELECT "+RunColumns+" FROM job_runs WHERE id = ?", id)
}

func (t *Tx) StartRun(r store.Run) (int64, error) {
	unfinished, err := t.LastRun(r.Job, "")
	switch {
	case err != nil && !errors.Is(err, store.ErrNotFound):
		return 0, err
	case err == nil && unfinished.Holder == r.Holder:
		return 0, fmt.Errorf("%w: %s, since %s", store.ErrRunning, r.Job, unfinished.StartedAt.Format(time.RFC3339))
	case err == nil:
		if err := t.Conn.Run("UPDATE job_runs SET finished_at = ?, outcome = ?, detail = ? WHERE id = ?",
			r.StartedAt, store.OutcomeCrashed, "the process exited before the job finished", unfinished.ID); err != nil {
			return 0, err
		}
	}
	var id int64
	err = t.Conn.Query(func(row Row) error { id = row.Int(0); return nil },
		"INSERT INTO job_runs (job, asked_by, holder, started_at, detail) VALUES (?, ?, ?, ?, ?) RETURNING id",
		r.Job, r.AskedBy, r.Holder, r.StartedAt, r.Detail)
	return id, err
}

func (t *Tx) FinishRun(r store.Run, keep int) error {
	ended, job := false, "" // the stored job name decides which runs are pruned
	err := t.Conn.Query(func(row Row) error { ended, job = true, row.Text(0); return nil },
		"UPDATE job_runs SET finished_at = ?, outcome = ?, detail = ? WHERE id = ? AND finished_at IS NULL RETURNING job",
		r.FinishedAt, r.Outcome, r.Detail, r.ID)
	if err := requireFound(ended, err); err != nil {
		return err
	}
	return t.Conn.Run(`DELETE FROM job_runs WHERE job = ?1 AND finished_at IS NOT NULL
		AND id <= (SELECT id FROM job_runs WHERE job = ?1 ORDER BY id DESC LIMIT 1 OFFSET ?2)
		AND id IS DISTINCT FROM (SELECT max(id) FROM job_runs WHERE job = ?1 AND outcome = 'ok')`, job, keep)
}
