package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service/internal/backupjobs"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// jobList returns the jobs that apply to this relay's configuration.
func (l *Local) jobList() []jobs.Job {
	denyEvery := time.Minute
	if l.o.Store.IsShared() && l.parts.Issuer == nil { // it only prunes, which is not worth the traffic
		denyEvery = 4 * time.Minute
	}
	list := []jobs.Job{
		{Name: admin.JobHeartbeat, Every: relay.HeartbeatInterval, EachReplica: true, Timeout: time.Minute, Do: l.runHeartbeat},
		{Name: admin.JobSweep, Every: relay.SweepEvery, AtStart: true, Do: l.runSweep},
		{Name: admin.JobBackup, Cron: l.o.BackupSchedule, Waits: l.backups.IsSpaceHeld, WhileReadOnly: true, Timeout: 6 * time.Hour, Do: l.guardBackup(backupjobs.Job(l.backups.Backup))},
		{Name: admin.JobDrill, Cron: l.o.DrillSchedule, Waits: l.backups.IsSpaceHeld, Timeout: 6 * time.Hour, Do: backupjobs.Job(l.backups.Drill)},
		{Name: admin.JobBackupFile, WhileReadOnly: true, Timeout: 6 * time.Hour, Do: backupjobs.Job(l.backups.BackupFile)},
		{Name: admin.JobDrillFile, Timeout: 6 * time.Hour, Do: backupjobs.Job(l.drillBackup)},
		{Name: admin.JobVerify, Timeout: 6 * time.Hour, Do: backupjobs.Job(l.verifyBackup)},
		{Name: admin.JobCheckpoint, Every: 5 * time.Minute, EachReplica: true, Timeout: 10 * time.Minute, Do: l.runCheckpoint},
		{Name: admin.JobDisk, Every: time.Minute, Timeout: time.Minute, Do: l.runDiskCheck},
		{Name: admin.JobDeny, Every: denyEvery, Timeout: time.Minute, Do: l.issuer.updateDenials},
		{Name: admin.JobPurge, Due: purgeDue, Timeout: 6 * time.Hour, Do: l.runPurges},
	}
	if l.parts.Issuer != nil {
		list = append(list, jobs.Job{Name: admin.JobJWKS, Every: time.Minute, AtStart: true, EachReplica: true, Timeout: time.Minute, Do: withoutTask(l.parts.Issuer.Refresh)})
	}
	if l.parts.Dispatcher != nil {
		list = append(list, jobs.Job{Name: admin.JobAlerts, Due: l.hasAlertsToSend, Timeout: 10 * time.Minute, Do: withoutTask(l.parts.Dispatcher.Pass)})
	}
	if l.parts.Projector != nil {
		list = append(list, jobs.Job{Name: admin.JobEvidence, Due: l.parts.Projector.Due, Timeout: 10 * time.Minute, Do: withoutTask(l.parts.Projector.Pass)})
	}
	return list
}

// postponeAfterRestore keeps the scheduler's backups and drills from slowing the hosts, which all
// reconnect at once after a restore. It must precede the scheduler's first poll.
func (l *Local) postponeAfterRestore(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second) // every job waits for this
	defer cancel()
	delay, err := l.backups.DelayAfterRestore(ctx)
	if err != nil || delay == 0 {
		return err
	}
	left, err := l.jobs.Postpone(ctx, delay, admin.JobBackup, admin.JobDrill)
	if left > 0 {
		l.log.Info("the backup after the restore waits for hosts to reconnect; to take it now, run: agentmbx relay backup", "wait", left.String())
	}
	return err
}

// hasAlertsToSend is the Due function of the alerts job. The scheduler calls it soon after any
// change of the store, so it also wakes the monitor for the conditions that hosts cause.
func (l *Local) hasAlertsToSend(r store.Reader, now time.Time) (bool, error) {
	if due, err := l.parts.Dispatcher.Due(r, now); due || err != nil {
		return due, err
	}
	pending, errPending := l.o.Relay.AnyPending(r)
	queues, errQueues := l.fullQueues(r)
	l.monitor.WakeIfChanged(health.EnrolmentPending.If(pending))
	l.monitor.WakeIfChanged(health.QueueFull.If(slices.ContainsFunc(queues, relay.QuotaUsage.NearlyFull)))
	return false, cmp.Or(errPending, errQueues)
}

// awaitsNoRetry reports that no alert or evidence will be due before the next idle poll.
func (l *Local) awaitsNoRetry(r store.Reader) (bool, error) {
	next, err := r.NextDelivery()
	soon := !next.IsZero() && next.Sub(l.o.Now()) < 2*time.Minute
	if err != nil || soon || l.parts.Projector == nil {
		return !soon, err
	}
	events, err := r.EvidenceCounts()
	return events.Oldest.IsZero() && events.Claimed.IsZero(), err
}

// withoutTask adapts a function that needs no task to jobs.Job.Do.
func withoutTask(do func(context.Context) (string, error)) func(context.Context, *jobs.Task) (string, error) {
	return func(ctx context.Context, _ *jobs.Task) (string, error) { return do(ctx) }
}

func (l *Local) runHeartbeat(ctx context.Context, _ *jobs.Task) (string, error) {
	// Sample the stats even if the heartbeat fails, so that their history has no gap.
	errBeat := l.o.Relay.WriteHeartbeat(ctx)
	errStats := l.o.Relay.RecordStats(ctx)
	return "", cmp.Or(errBeat, errStats)
}

// runSweep removes expired items. After a clock jump the sweep is held, and fails until the
// operator confirms it or an hour has passed.
func (l *Local) runSweep(ctx context.Context, t *jobs.Task) (string, error) {
	do := l.o.Relay.Sweep
	if t.Confirm {
		do = l.o.Relay.SweepConfirmed
	}
	r, err := do(ctx)
	if err != nil {
		if _, ok := errors.AsType[*relay.HeldSweepError](err); ok {
			return "", fmt.Errorf("%w: %w", errkind.ErrRefused, err)
		}
		return "", err
	}
	t.Result = r
	detail := fmt.Sprintf("%d expired, %s, %s pruned", r.Expired.Envelopes+r.Expired.Receipts+r.Expired.Notices, display.Plural(r.Notices, "notice"), display.Plural(r.Pruned, "dedup row"))
	if r.Forgotten > 0 {
		detail += ", " + display.Plural(r.Forgotten, "host") + " forgotten"
	}
	if r.JobsEnded > 0 {
		detail += ", " + display.Plural(r.JobsEnded, "CI job") + " ended"
	}
	if r.More {
		detail += "; the next sweep continues"
	}
	return detail, nil
}

func (l *Local) runCheckpoint(ctx context.Context, _ *jobs.Task) (string, error) {
	return "", l.o.Store.Maintain(ctx)
}

// runDiskCheck checks free disk space. The store itself refuses new mail when space is low,
// but this job reports the problem even if no host is pushing.
func (l *Local) runDiskCheck(ctx context.Context, _ *jobs.Task) (string, error) {
	size, err := l.o.Store.Size(ctx)
	if err != nil {
		return "", err
	}
	detail := fmt.Sprintf("%s free, %s used", display.Size(size.Free), display.Size(size.Data+size.Log))
	if size.Disk == 0 {
		detail = display.Size(size.Data) + " used; free space is unknown"
	}
	if size.Low {
		return "", fmt.Errorf("%w: the disk is nearly full: new mail is refused: %s", errkind.ErrUnhealthy, detail)
	}
	return detail, nil
}
