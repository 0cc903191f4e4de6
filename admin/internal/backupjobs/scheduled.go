package backupjobs

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
)

// period places a run of JobBackup in the schedule. Retention needs one scheduled backup for
// each scheduled time, and the requester does not show which that is: the scheduler also
// runs after a restore or a failed upload, and it skips its run if another has just succeeded.
type period struct {
	due         bool // a scheduled time has passed since the last successful run
	spec        string
	lastSuccess time.Time // when that run ended
	started     time.Time // when this run began
}

func (m *Manager) periodOf(ctx context.Context, t *jobs.Task) period {
	p := period{spec: m.Policy().Backup.Spec, started: t.Started}
	if p.spec == "" || !m.Serving.Load() { // a command may not know the relay's schedule
		return p
	}
	p.due = t.AskedBy == jobs.BySchedule
	last, err := storeio.View(ctx, m.Store, readLastSuccess)
	if err != nil {
		m.Log.Warn("cannot read when the last backup was taken; this one counts as scheduled if the scheduler started it", "err", err)
		return p
	}
	if !last.StartedAt.After(t.Started) { // otherwise the clock was set back
		p.due, p.lastSuccess = !p.contains(last.StartedAt), last.FinishedAt
	}
	return p
}

// readLastSuccess returns the last successful run of JobBackup. Before the first, the
// schedule counts from the store's creation.
func readLastSuccess(r store.Reader) (store.Run, error) {
	last, err := r.LastRun(JobBackup, store.OutcomeOK)
	if !errors.Is(err, store.ErrNotFound) {
		return last, err
	}
	in, err := r.Info()
	return store.Run{StartedAt: in.CreatedAt}, err
}

// contains reports whether at precedes the run, with no scheduled time between them.
func (p period) contains(at time.Time) bool {
	return !at.After(p.started) && jobs.NextAfter(p.spec, at).After(p.started)
}

// isDueIn reports whether the folder lacks this period's scheduled backup. A run whose
// upload failed has left one there, although the job is still due.
func (p period) isDueIn(ctx context.Context, folder *backup.Folder) (bool, error) {
	if !p.due {
		return false, nil
	}
	list, err := folder.List(ctx)
	return !slices.ContainsFunc(list, func(e backup.Entry) bool {
		m := e.Receipt
		return e.Verified && m.N > 0 && !m.Unscheduled && m.At.After(p.lastSuccess) && p.contains(m.At)
	}), err
}
