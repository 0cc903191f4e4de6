package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin/internal/alerting"
	"github.com/agentmbx/agentmbx/admin/internal/backupjobs"
	"github.com/agentmbx/agentmbx/admin/internal/health"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
)

// alertChecker raises the alerts of conditions that have their own timing; see
// health.Kind.OwnAlert. It checks at the end of each run, in the disk job, and each time the
// scheduler polls for work.
type alertChecker struct {
	o      Options
	store  *capability.Store
	policy func() backupjobs.Policy
}

// hasWork reports whether there is an alert to send or to raise.
func (c *alertChecker) hasWork(r store.Reader, now time.Time) (bool, error) {
	if due, err := c.o.Courier.Due(r, now); due || err != nil {
		return due, err
	}
	return alerting.Due(r, now, c.ongoingProblems(now))
}

// checkAndSend is the alerts job. It raises new alerts, then sends those that are due.
func (c *alertChecker) checkAndSend(ctx context.Context, _ *jobs.Task) (string, error) {
	now := storeio.Time(c.o.Now())
	raiseErr := alerting.Raise(ctx, c.store, now, c.ongoingProblems(now))
	detail, err := c.o.Courier.Pass(ctx)
	return detail, errors.Join(raiseErr, err)
}

// failedRunKinds are the conditions of the jobs whose failures have their own alerts.
var failedRunKinds = map[string]*health.Kind{JobBackup: health.BackupFailed, JobDrill: health.DrillFailed, JobSweep: health.SweepFailed}

// alertOnFailedRun raises or clears the alert for a failed backup, drill or sweep, in the
// transaction that records the run. It ignores runs that a shutdown interrupted, because
// they are retried.
func (c *alertChecker) alertOnFailedRun(tx store.Tx, r jobs.Run, err error) error {
	kind := failedRunKinds[r.Job]
	if kind == nil {
		return nil
	}
	if c.wasInterrupted(r, err) || errors.Is(err, ErrBadRequest) {
		return nil
	}
	if r.AskedBy != jobs.BySchedule && wasRefused(err) {
		return nil
	}
	condition := kind.If(r.Outcome != store.OutcomeOK)
	condition.AlertText = failureText(r, err)
	return alerting.RaiseIn(tx, r.FinishedAt, alerting.Known(condition))
}

// wasInterrupted reports whether a run failed because of a shutdown, a change of leader or,
// for a sweep, a database outage.
func (c *alertChecker) wasInterrupted(r jobs.Run, err error) bool {
	if errors.Is(err, jobs.ErrStopped) || errors.Is(err, store.ErrNotLeader) {
		return true
	}
	return r.Job == JobSweep && c.store.IsShared() && isOutage(err)
}

// isOutage reports whether err means that the database could not be reached, or was lost
// during a commit.
func isOutage(err error) bool {
	if errors.Is(err, store.ErrUnavailable) || errors.Is(err, store.ErrUnknownOutcome) {
		return true
	}
	refusal, _ := errors.AsType[*relay.Error](err)
	return refusal != nil && refusal.Code == "UNKNOWN_OUTCOME"
}

// wasRefused reports whether a run was refused. The requester already sees that error, and
// the relay is healthy. A held sweep is excluded, because it does indicate a problem.
func wasRefused(err error) bool {
	if errors.As(err, new(*relay.HeldSweepError)) {
		return false
	}
	return errors.Is(err, relay.ErrDetached) || errors.Is(err, ErrRefused) || errors.Is(err, ErrNotFound)
}

// failureText returns the alert for a failed run. It omits paths, which are in the run's detail.
func failureText(r jobs.Run, err error) string {
	if held, ok := errors.AsType[*relay.HeldSweepError](err); ok {
		return held.Error()
	}
	why := ""
	switch {
	case errors.Is(err, jobs.ErrCrashed):
		why = ": " + jobs.ErrCrashed.Error()
	case errors.Is(err, backup.ErrNoSpace), errors.Is(err, store.ErrFull):
		why = ": not enough disk space"
	case errors.Is(err, store.ErrUnavailable):
		why = ": the database was unavailable"
	case errors.Is(err, offsite.ErrUnavailable), errors.Is(err, offsite.ErrRejected):
		why = ": the bucket cannot be used"
	case errors.Is(err, backup.ErrBad), errors.Is(err, ErrUnhealthy):
		why = ": a check did not pass"
	}
	return fmt.Sprintf("the %s failed%s; %s; for details, see run %d: agentmbx relay admin jobs runs %s", r.Job, why, jobRisks[r.Job], r.ID, r.Job)
}

// jobRisks says, for alerts, what is at risk while a job fails or is overdue.
var jobRisks = map[string]string{
	JobBackup: "recent data may not be backed up",
	JobDrill:  "backups may not be restorable",
	JobSweep:  "expired mail is not being removed",
}

// isDiskLow reports whether less than a tenth of the disk is free, or less than twice the
// space at which the store refuses new mail.
func isDiskLow(size store.Size) bool {
	return size.Free < max(size.Disk/10, 2*store.LeastFree(size.Disk))
}

// checkDisk alerts when the disk is nearly full, and when new mail is refused.
func (c *alertChecker) checkDisk(ctx context.Context, size store.Size) error {
	return alerting.Raise(ctx, c.store, storeio.Time(c.o.Now()), func(_ store.Reader, s *alerting.State) ([]health.Condition, error) {
		return diskConditions(size, s.Active(health.DiskLow.If(true))), nil
	})
}

// diskConditions returns the alert conditions for free disk space. If wasLow is set, the
// disk counts as low until free space is 25% above the threshold, so that hovering around
// the threshold alerts only once.
func diskConditions(size store.Size, wasLow bool) []health.Condition {
	left := fmt.Sprintf("%d of %d MiB are free", size.Free>>20, size.Disk>>20)
	full, low := health.StoreFull.If(false), health.DiskLow.If(false)
	if size.Low { // a full disk needs no low-disk alert too
		full.Cause = "the disk is full: new mail and new hosts are refused until you free disk space; " + left
		return []health.Condition{full}
	}
	size.Free += size.Reusable
	if wasLow {
		size.Free -= size.Free / 5
	}
	if size.Disk > 0 && isDiskLow(size) { // 0 means unknown
		low.Cause = "the disk is nearly full: free some space or enlarge the disk before new mail is refused; " + left
	}
	return []health.Condition{full, low}
}

// overdueGracePeriod is how long a schedule is in force before an overdue job raises an alert. A
// run that was missed before the start or reload has begun by then.
const overdueGracePeriod = 30 * time.Minute

// ongoingProblems checks for damage, overdue jobs, a growing quarantine, alerts that need a
// review, and nearly full queues. It reads counters and a bounded number of rows.
func (c *alertChecker) ongoingProblems(now time.Time) alerting.Check {
	return func(r store.Reader, s *alerting.State) ([]health.Condition, error) {
		// Damage is reported on its own, because it may make the reads below fail.
		damage := health.StoreDamaged.If(false)
		if c.o.Relay.Damaged() {
			damage.Cause = relay.DamageProblem
		}
		if s.Changes(damage, now) {
			return []health.Condition{damage}, nil
		}
		counts, err := r.DeliveryCounts()
		if err != nil {
			return nil, err
		}
		policy := c.policy()
		backups, backupsErr := c.checkOverdue(r, JobBackup, policy.Backup, now)
		drills, drillsErr := c.checkOverdue(r, JobDrill, policy.Drill, now)
		backlog, backlogErr := checkBacklog(r, s, counts[store.DeliveryReview], now)
		pending, pendingErr := c.checkPendingHosts(r)
		paused, pausedErr := checkMaintenance(r, now)
		reminder, reminderErr := checkDailySummary(r, counts, now)
		certificate := health.Certificate.When(c.o.CertificateProblem())
		queues, queuesErr := c.checkQuotas(r, s, now)
		return slices.Concat(backups, drills, []health.Condition{backlog, pending, paused, reminder, certificate}, queues),
			cmp.Or(backupsErr, drillsErr, backlogErr, pendingErr, pausedErr, reminderErr, queuesErr)
	}
}

// checkBacklog checks whether the held items and the alerts to review are piling up.
func checkBacklog(r store.Reader, s *alerting.State, toReview int64, now time.Time) (health.Condition, error) {
	condition := health.Backlog.If(false)
	totals, err := r.Totals()
	if err != nil {
		return condition, err
	}
	var growing bool
	s.Backlog, growing = s.Backlog.Observe(totals.Held+toReview, now)
	if growing {
		condition.Cause = fmt.Sprintf("%d entries need review: %d held items, %d alerts that may have arrived; see: agentmbx relay admin quarantine, agentmbx relay admin alerts", totals.Held+toReview, totals.Held, toReview)
	}
	return condition, nil
}

// checkOverdue returns the condition that a job is overdue. It returns none while the
// schedule is new, unless the last run failed: a relay that keeps restarting must still alert.
func (c *alertChecker) checkOverdue(r store.Reader, job string, schedule backupjobs.Schedule, now time.Time) ([]health.Condition, error) {
	if schedule.Spec != "" && now.Sub(schedule.Since) < overdueGracePeriod {
		runs, err := r.Runs(job, 0, 1)
		if err != nil || len(runs) == 0 || runs[0].Outcome == "" || runs[0].Outcome == store.OutcomeOK {
			return nil, err
		}
	}
	s := jobs.State{Name: job, Schedule: schedule.Spec}
	last, err := r.LastRun(job, store.OutcomeOK)
	if err == nil {
		s.LastOK = &jobs.Run{StartedAt: last.StartedAt}
	} else if !errors.Is(err, store.ErrNotFound) {
		return nil, err
	}
	in, err := r.Info()
	return []health.Condition{overdueCondition(s, in.CreatedAt, c.o.Now())}, err
}

// summaryAt is the time of day, in UTC, at which the daily summary is sent.
const summaryAt = 8 * time.Hour

// checkDailySummary returns the daily reminder of alert deliveries that the operator must
// resolve. Deliveries that ended after the latest summary time do not trigger it.
func checkDailySummary(r store.Reader, counts map[string]int64, now time.Time) (health.Condition, error) {
	condition := health.Condition{Kind: health.AlertsUnresolved, RepeatAt: now.Truncate(24 * time.Hour).Add(summaryAt)}
	if condition.RepeatAt.After(now) {
		condition.RepeatAt = condition.RepeatAt.Add(-24 * time.Hour)
	}
	oldest, err := oldestUnresolved(r)
	if err != nil || oldest == nil || !oldest.EndedAt.Before(condition.RepeatAt) {
		return condition, err
	}
	condition.Cause = describeUnresolved(counts, oldest.EndedAt)
	return condition, nil
}

// checkPendingHosts returns one condition for all hosts that await approval, so that
// unenrolled hosts can cause at most one alert a day.
func (c *alertChecker) checkPendingHosts(reader store.Reader) (health.Condition, error) {
	waiting, err := c.o.Relay.AnyPending(reader)
	return pendingCondition(waiting), err
}

// checkMaintenance reports maintenance mode that may have been left on by mistake.
func checkMaintenance(reader store.Reader, now time.Time) (health.Condition, error) {
	m, err := relay.ReadMaintenance(reader)
	condition := health.Maintenance.If(m != nil && now.Sub(m.Since) >= time.Hour)
	condition.AlertText = "maintenance mode has refused new mail for over an hour; to end it, run: agentmbx relay admin maintenance off"
	return condition, err
}

// maxAlertedQueues is how many queues are remembered as alerted. While that many are
// nearly full, further ones wait for the daily reminder.
const maxAlertedQueues = 10

// checkQuotas returns the condition of nearly full queues, and records in s which of them
// have alerted. All queues share one alert subject, so the dispatcher groups their alerts.
// The alert repeats early only when another queue fills; a queue counts as new again
// once it has drained so far that FullQueues omits it.
func (c *alertChecker) checkQuotas(r store.Reader, s *alerting.State, now time.Time) ([]health.Condition, error) {
	list, err := c.o.Relay.FullQueues(r)
	if err != nil {
		return nil, err
	}
	var next []string
	var fresh, old []relay.QuotaUsage
	for _, u := range list {
		if slices.Contains(s.FullQueues, u.Name()) {
			old, next = append(old, u), append(next, u.Name())
		} else if u.NearlyFull() {
			fresh = append(fresh, u)
		}
	}
	condition := health.QueueFull.When(fullQueuesText(slices.Concat(fresh, old)))
	for _, u := range fresh[:min(len(fresh), max(0, maxAlertedQueues-len(old)))] {
		next, condition.RepeatAt = append(next, u.Name()), now.Add(time.Millisecond)
	}
	s.FullQueues = slices.Sorted(slices.Values(next))
	// An alerted queue just below the threshold neither repeats the alert nor ends it.
	if !condition.Active() && len(old) > 0 {
		return nil, nil
	}
	return []health.Condition{condition}, nil
}
