package service

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service/internal/backupjobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// checkedJob describes a job whose stored runs the survey checks. Other jobs report their
// failures when they end; see Local.reportRun.
type checkedJob struct {
	jobs.State
	schedule        backupjobs.Schedule
	failed, overdue *health.Kind
	risk            string // for alerts
}

// checkJobs checks the stored runs of backups and drills.
func (s *survey) checkJobs() {
	policy := s.l.backups.Policy()
	backups := checkedJob{s.inherited.omitRuns(*s.Job(admin.JobBackup)), policy.Backup, health.BackupFailed, health.BackupOverdue, "recent data may not be backed up"}
	drills := checkedJob{s.inherited.omitRuns(*s.Job(admin.JobDrill)), policy.Drill, health.DrillFailed, health.DrillOverdue, "backups may not be restorable"}
	s.checkLastRun(backups)
	s.checkLastRun(drills)
	if backups.LastOK != nil {
		s.checkLastBackup(backups.State)
	}
	created := cmp.Or(s.inherited.At, s.CreatedAt)
	s.add(backups.checkOverdue(created, s.l.o.Now()), drills.checkOverdue(created, s.l.o.Now()))
}

// The alert for a failed run waits retryWait for its retry to start, and longestRetry for that to end.
const (
	retryWait    = 6 * time.Minute
	longestRetry = time.Hour
)

func (s *survey) checkLastRun(j checkedJob) {
	run := j.Last
	if run == nil || run.Outcome == store.OutcomeOK {
		return
	}
	if run.WasStopped() || s.l.wasInterruptedByRestore(j.State) { // it does not show whether an earlier failure has ended
		s.unsettled = append(s.unsettled, j.failed)
		return
	}
	c := j.failed.When(fmt.Sprintf("the last %s failed: %s", j.Name, run.Detail))
	c.Since = run.FinishedAt
	c.AlertText = fmt.Sprintf("the %s failed%s; %s; for details, see run %d: agentmbx relay admin jobs runs %s", j.Name, describeFailure(*run), j.risk, run.ID, j.Name)
	if errors.Is(run.Err, backup.ErrNoSpace) {
		c.AlertText += s.l.backups.ReplacedNote()
	}
	if mayPassOnRetry(*run) {
		c.AlertAt = cmp.Or(run.FinishedAt, s.l.started).Add(retryWait) // a crashed run may have no end yet
		if j.Running != nil {
			c.AlertAt = c.AlertAt.Add(longestRetry)
		}
	}
	s.add(c)
}

// mayPassOnRetry reports whether an outage or an interruption may be all that made a run fail.
func mayPassOnRetry(run jobs.Run) bool {
	if run.Err == nil { // another process ran it, so the cause is unknown
		return run.AskedBy == jobs.BySchedule
	}
	return slices.ContainsFunc([]error{store.ErrUnavailable, store.ErrUnknownOutcome, store.ErrNotLeader, offsite.ErrUnavailable},
		func(outage error) bool { return errors.Is(run.Err, outage) })
}

// describeFailure returns the cause of a failed run for its alert, or "". It omits paths, which
// are in the run's detail.
func describeFailure(run jobs.Run) string {
	switch err := run.Err; {
	case run.Outcome == store.OutcomeCrashed:
		return ": " + jobs.ErrCrashed.Error()
	case errors.Is(err, backup.ErrNoSpace), errors.Is(err, store.ErrFull):
		return ": not enough disk space"
	case errors.Is(err, store.ErrUnavailable):
		return ": the database was unavailable"
	case errors.Is(err, offsite.ErrUnavailable), errors.Is(err, offsite.ErrRejected):
		return ": the bucket cannot be used"
	case errors.Is(err, backup.ErrBad), errors.Is(err, errkind.ErrUnhealthy):
		return ": a check did not pass"
	}
	return ""
}

// checkLastBackup checks that the backup which the status names is complete and still exists.
func (s *survey) checkLastBackup(j jobs.State) {
	if s.lastBackup.Warned {
		s.add(health.BackupIncomplete.When("the last backup: " + j.LastOK.Detail))
	}
	shared, inBucket := s.l.o.Store.IsShared(), s.Offsite != nil
	switch {
	case !s.folder.Listed || s.l.wasInterruptedByRestore(j) || s.lastBackup.CoveredBy(s.Backup):
		return
	case shared && inBucket: // the bucket has its own check
		return
	case s.Backup == nil && !shared:
		s.add(health.BackupMissing.When(fmt.Sprintf("no verified backup is left in %s; run: agentmbx relay backup", s.l.o.Backups.Dir)))
	case slices.ContainsFunc(s.folder.Backups, func(e backup.Entry) bool { return !e.FailedAt.IsZero() && s.lastBackup.CoveredBy(&e) }):
		return // the folder reports it as bad
	case shared:
		s.add(health.BackupMissing.Because("", "no running replica has it in its folder"))
	case !inBucket:
		s.add(health.BackupMissing.Because("", "it is not in "+s.l.o.Backups.Dir))
	}
}

// wasInterruptedByRestore reports whether a job's last run may have been ended by a restore, and the
// next run is pending. That run did not crash, and its local backup may have gone with the volume.
func (l *Local) wasInterruptedByRestore(j jobs.State) bool {
	return j.Wanted != "" && j.Last != nil && j.Last.Outcome != store.OutcomeFailed && j.Last.FinishedAt.Before(l.started.Truncate(time.Millisecond))
}

// A job is overdue once its next success is overdueAfter late and its last success is at
// least overdueAge old. For a daily backup, that is after 26 hours.
const (
	overdueAfter = 2 * time.Hour
	overdueAge   = 26 * time.Hour
	// overdueGracePeriod is how long a schedule is in force before an overdue job alerts. A
	// run that was missed before the start or reload has begun by then.
	overdueGracePeriod = 30 * time.Minute
)

// checkOverdue checks whether the job's last success is older than its schedule allows.
// Without a success, the age counts from when the store was created.
func (j checkedJob) checkOverdue(created, now time.Time) health.Condition {
	since := created
	if j.LastOK != nil {
		since = j.LastOK.StartedAt
	}
	age := now.Sub(since)
	if j.Schedule == "" || age <= overdueAge || !now.After(jobs.NextAfter(j.Schedule, since).Add(overdueAfter)) {
		return j.overdue.If(false)
	}
	text := fmt.Sprintf("the last successful %s was %s ago", j.Name, age.Round(time.Hour))
	if j.LastOK == nil {
		text = fmt.Sprintf("no %s has succeeded yet, and the store is %s old", j.Name, age.Round(time.Hour))
	}
	c := j.overdue.When(fmt.Sprintf("%s; run: agentmbx relay %s", text, j.Name))
	c.AlertText = fmt.Sprintf("%s; %s; run: agentmbx relay %s", text, j.risk, j.Name)
	if j.Last == nil || j.Last.Outcome == store.OutcomeOK { // a relay that keeps restarting must still alert
		c.AlertAt = j.schedule.Since.Add(overdueGracePeriod)
	}
	return c
}
