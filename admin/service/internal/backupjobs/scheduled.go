package backupjobs

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
)

// period places a run of JobBackup in the schedule. Retention needs one scheduled backup for
// each scheduled time, and the requester does not show which that is: the scheduler also
// runs after a restore or a failed upload, and it skips its run if another has just succeeded.
type period struct {
	due         bool // a scheduled time has passed since the last successful run
	spec        string
	lastSuccess time.Time // when that run ended
	started     time.Time // when this run began

	afterRestore bool // the scheduler started the run because of a restore, so it removes no backup
	newHosts     bool // it started the run only for new hosts; see new_hosts.go
}

// whyRestored is the reason with which a restore requests a backup. It is a stored value.
const whyRestored = "a restore"

// awaitsBackupAfterRestore reports whether no backup has succeeded since a restore. If the store
// cannot be read, which has its own condition, it assumes so, because that removes less.
func (e *env) awaitsBackupAfterRestore(ctx context.Context) bool {
	j, err := e.BackupState(ctx)
	return err != nil || j.Wanted == whyRestored
}

// followsRestore reports whether t is the backup after a restore, or a retry of it. It returns false
// once a scheduled backup is due, because otherwise a full volume would stop backups permanently.
func (m *Manager) followsRestore(ctx context.Context, t *jobs.Task) bool {
	schedule := m.Policy().Backup
	if next := jobs.NextAfter(schedule.Spec, schedule.Since); !next.IsZero() && !next.After(t.Started) {
		return false
	}
	return t.AskedBy == jobs.BySchedule && m.awaitsBackupAfterRestore(ctx)
}

func (m *Manager) periodOf(ctx context.Context, t *jobs.Task) period {
	p := period{spec: m.Policy().Backup.Spec, started: t.Started, afterRestore: m.followsRestore(ctx, t)}
	if p.spec == "" || !m.Serving.Load() { // a command may not know the relay's schedule
		return p
	}
	p.due = t.AskedBy == jobs.BySchedule
	last, err := store.View(ctx, m.Store, readLastSuccess)
	if err != nil {
		m.Log.Warn("cannot read when the last backup was taken; this one counts as scheduled if the scheduler started it", "err", err)
		return p
	}
	if !last.StartedAt.After(t.Started) { // otherwise the clock was set back
		p.due, p.lastSuccess = !p.contains(last.StartedAt), last.FinishedAt
	}
	return p
}

// readLastSuccess returns the run of JobBackup from which the schedule counts. Before the first, it
// counts from the store's creation.
func readLastSuccess(r store.Reader) (store.Run, error) {
	last, err := jobs.LastRegularSuccess(r, admin.JobBackup)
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
