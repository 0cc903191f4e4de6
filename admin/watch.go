package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
)

// What is wrong without anybody having done anything is found by looking: beside the
// end of a run, with each look at the disk, and at every look of the scheduler.

// recorded tells of the runs whose failure the operator is to hear of, in the
// transaction that records it. What the relay's own stop ended is tried again.
func (l *Local) recorded(tx store.Tx, r jobs.Run, err error) error {
	t := trouble{subject: r.Job}
	switch r.Job {
	case JobBackup:
		t.kind = alertBackupFailed
	case JobDrill:
		t.kind = alertDrillFailed
	case JobSweep:
		t.kind = alertSweepStopped
	default:
		return nil
	}
	if l.interrupted(r, err) || errors.Is(err, ErrBadRequest) || r.AskedBy != jobs.BySchedule && notBegun(err) {
		return nil
	}
	if r.Outcome != store.OutcomeOK {
		t.text = failureText(r, err)
	}
	return report(tx, r.FinishedAt, t)
}

// interrupted reports whether a run ended for a reason that says nothing about its job.
func (l *Local) interrupted(r jobs.Run, err error) bool {
	refusal, _ := errors.AsType[*relay.Error](err)
	outage := l.shared && (errors.Is(err, store.ErrUnavailable) || errors.Is(err, store.ErrUnknownOutcome) || refusal != nil && refusal.Code == "UNKNOWN_OUTCOME")
	return errors.Is(err, jobs.ErrStopped) || errors.Is(err, store.ErrNotLeader) || r.Job == JobSweep && outage
}

// notBegun reports whether a run was refused: who asked for it knows, and nothing is
// wrong with the relay. A sweep that is held is refused, too, and something is.
func notBegun(err error) bool {
	return !errors.As(err, new(*relay.HeldSweepError)) &&
		(errors.Is(err, relay.ErrDetached) || errors.Is(err, ErrRefused) || errors.Is(err, ErrNotFound))
}

// failureText returns the alert for a failed run. It omits paths, which are in the run's detail.
func failureText(r jobs.Run, err error) string {
	var held *relay.HeldSweepError
	if errors.As(err, &held) {
		return held.Error()
	}
	why := ""
	switch {
	case errors.Is(err, jobs.ErrCrashed):
		why = ": " + jobs.ErrCrashed.Error()
	case errors.Is(err, backup.ErrNoRoom), errors.Is(err, store.ErrFull):
		why = ": not enough disk space"
	case errors.Is(err, store.ErrUnavailable):
		why = ": the database was unavailable"
	case errors.Is(err, offsite.ErrUnavailable), errors.Is(err, offsite.ErrRejected):
		why = ": the bucket cannot be used"
	case errors.Is(err, backup.ErrBad), errors.Is(err, ErrUnhealthy):
		why = ": a check did not pass"
	}
	return fmt.Sprintf("the %s failed%s; %s; for details, see run %d: agentmbx relay admin jobs runs %s", r.Job, why, consequences[r.Job], r.ID, r.Job)
}

// consequences says, for alerts, what is at risk while a job fails or is overdue.
var consequences = map[string]string{
	JobBackup: "recent data may not be backed up",
	JobDrill:  "backups may not be restorable",
	JobSweep:  "expired mail is not being removed",
}

// The disk is low below a tenth of it, and below twice the room that new mail is
// refused at, which is more on a small one.
const refusedAt = 32 << 20 // or a tenth of the device; see space.go of the store

func diskLow(z store.Size) bool { return z.Free < max(z.Disk/10, 2*min(refusedAt, z.Disk/10)) }

// watchDisk tells when new mail is refused for want of room, and before that.
func (l *Local) watchDisk(ctx context.Context, z store.Size) error {
	now := l.now()
	return l.remember(ctx, func(r store.Reader) (alerts []store.Alert, next alarm, changed bool, err error) {
		a, err := readAlarm(r)
		if err != nil {
			return nil, a, false, err
		}
		alerts, next, changed = a.news(now, diskTroubles(z, a.knows(alertDiskLow, "")))
		return alerts, next, changed, nil
	})
}

// diskTroubles are what is wrong with the room on a disk. One that was told to be low
// is so until there is a quarter more: room that comes and goes is told once.
func diskTroubles(z store.Size, toldLow bool) []trouble {
	left := fmt.Sprintf("%d of %d MiB are free", z.Free>>20, z.Disk>>20)
	full, low := trouble{kind: alertStoreFull}, trouble{kind: alertDiskLow}
	if z.Low { // that says it all
		full.text = "the disk is full: new mail and new hosts are refused until you free disk space; " + left
		return []trouble{full}
	}
	z.Free += z.Reusable
	if toldLow {
		z.Free -= z.Free / 5
	}
	if z.Disk > 0 && diskLow(z) { // 0 means unknown
		low.text = "the disk is nearly full: free some space or enlarge the disk before new mail is refused; " + left
	}
	return []trouble{full, low}
}

// remember writes what find finds new. It costs no commit when that is nothing.
func (l *Local) remember(ctx context.Context, find func(store.Reader) (alerts []store.Alert, next alarm, changed bool, err error)) error {
	var changed bool
	err := l.o.Store.View(ctx, func(r store.Reader) (err error) { _, _, changed, err = find(r); return err })
	if err != nil || !changed {
		return err
	}
	return l.o.Store.Update(ctx, func(tx store.Tx) error {
		alerts, next, changed, err := find(tx)
		if err != nil || !changed {
			return err
		}
		return next.put(tx, alerts)
	})
}

// alertOn raises an alert for each of troubles that has begun or ended.
func (l *Local) alertOn(ctx context.Context, troubles []trouble) error {
	now := l.now()
	return l.remember(ctx, func(r store.Reader) (alerts []store.Alert, next alarm, changed bool, err error) {
		a, err := readAlarm(r)
		alerts, next, changed = a.news(now, troubles)
		return alerts, next, changed, err
	})
}

// now is the time as the store keeps it.
func (l *Local) now() time.Time { return l.o.Now().UTC().Truncate(time.Millisecond) }

// settling is how long a schedule is in force before an overdue job raises an alert. A
// run that was missed before the start or reload has begun by then.
const settling = 30 * time.Minute

// settled reports whether it is known if a job is overdue. It is at once where the last
// run did not go well: a relay that starts again and again would never tell.
func (l *Local) settled(r store.Reader, job string, s schedule, now time.Time) (bool, error) {
	if s.spec == "" || now.Sub(s.since) >= settling {
		return true, nil
	}
	runs, err := r.Runs(job, 0, 1)
	return len(runs) > 0 && runs[0].Outcome != "" && runs[0].Outcome != store.OutcomeOK, err
}

// watch checks for ongoing problems: overdue jobs, a growing quarantine, alerts that
// need a review, and nearly full queues. It reads counters and a bounded number of rows.
func (l *Local) watch(r store.Reader, now time.Time) (alerts []store.Alert, next alarm, changed bool, err error) {
	a, err := readAlarm(r)
	if err != nil {
		return nil, a, false, err
	}
	// Damage is reported on its own: it may make the reads below fail.
	if alerts, next, changed = a.news(now, []trouble{l.damageTrouble()}); changed {
		return alerts, next, true, nil
	}
	in, err := r.Info()
	if err != nil {
		return nil, a, false, err
	}
	var list []trouble
	policy := l.policy.Load()
	for _, j := range []struct {
		kind, job string
		schedule  schedule
	}{
		{alertBackupOverdue, JobBackup, policy.backup}, {alertDrillOverdue, JobDrill, policy.drill},
	} {
		if known, err := l.settled(r, j.job, j.schedule, now); err != nil {
			return nil, a, false, err
		} else if !known { // what was told of it stays told
			continue
		}
		t := trouble{kind: j.kind, subject: j.job}
		if t.text, err = l.overdueText(r, j.job, j.schedule.spec, in.CreatedAt, now); err != nil {
			return nil, a, false, err
		}
		list = append(list, t)
	}
	counts, err := r.DeliveryCounts()
	if err != nil {
		return nil, a, false, err
	}
	totals, err := r.Totals()
	if err != nil {
		return nil, a, false, err
	}
	held, doubtful := totals.Held, counts[store.DeliveryReview]
	crowd, grows := a.Crowd.now(held+doubtful, now)
	t := trouble{kind: alertQuarantine}
	if grows {
		t.text = fmt.Sprintf("%d entries need review: %d held items, %d alerts that may have arrived; see: agentmbx relay admin quarantine, agentmbx relay admin deliveries", held+doubtful, held, doubtful)
	}
	list = append(list, t)
	pending, pendingErr := l.pendingTrouble(r)
	paused, pausedErr := maintenanceTrouble(r, now)
	reminder, reminderErr := summary(r, counts, now)
	if err := cmp.Or(pendingErr, pausedErr, reminderErr); err != nil {
		return nil, a, false, err
	}
	list = append(list, pending, paused, reminder, trouble{kind: alertCertificate, text: strings.Join(l.certificateProblems(), "")})
	t, full, known, err := l.watchQuotas(r, a.Full, now)
	if err != nil {
		return nil, a, false, err
	}
	if known {
		list = append(list, t)
	}
	alerts, next, changed = a.news(now, list)
	if next.Crowd != crowd || !slices.Equal(next.Full, full) {
		next.Crowd, next.Full, changed = crowd, full, true
	}
	return alerts, next, changed, nil
}

// overdueText returns the alert for an overdue job, or "" if it is not overdue.
func (l *Local) overdueText(r store.Reader, job, schedule string, created, now time.Time) (string, error) {
	s := jobs.State{Name: job, Schedule: schedule}
	last, err := r.LastRun(job, store.OutcomeOK)
	if err == nil {
		s.LastOK = &jobs.Run{StartedAt: last.StartedAt}
	} else if !errors.Is(err, store.ErrNotFound) {
		return "", err
	}
	age, over := l.overdue(s, created)
	if !over {
		return "", nil
	}
	return fmt.Sprintf("%s; %s; run: agentmbx relay %s", lastSuccessText(s, age), consequences[job], job), nil
}

// A quarantine grows when manyWait wait for a person, or fewWait that are twice as
// many as a day before.
const (
	manyWait = 100
	fewWait  = 20
)

// crowd is how many waited for a person: N, until Since when the number has changed.
type crowd struct {
	N     int64     `json:"n"`
	Since time.Time `json:"since,omitzero"`
}

// now compares with how many wait at a time. A day after the number has changed it is
// the new one that counts.
func (c crowd) now(n int64, at time.Time) (next crowd, grows bool) {
	over := c.Since.After(at) || at.Sub(c.Since) >= 24*time.Hour // zero is long ago
	grows = n >= manyWait || n >= fewWait && n >= 2*c.N && (!over || c.Since.IsZero())
	switch {
	case n != c.N && c.Since.IsZero():
		c.Since = at
	case !c.Since.IsZero() && over:
		c = crowd{N: n}
	}
	return c, grows
}

// summaryAt is when the daily summary goes out, in UTC.
const summaryAt = 8 * time.Hour

// summary reminds of alerts that wait for a person. It comes once a day, and not for
// what came up since its time.
func summary(r store.Reader, counts map[string]int64, now time.Time) (trouble, error) {
	t := trouble{kind: alertSummary, after: now.Truncate(24 * time.Hour).Add(summaryAt)}
	if t.after.After(now) {
		t.after = t.after.Add(-24 * time.Hour)
	}
	oldest, err := longestWaiting(r)
	if err != nil || oldest == nil || !oldest.EndedAt.Before(t.after) {
		return t, err
	}
	t.text = waitingText(counts, oldest.EndedAt)
	return t, nil
}
