package service

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// This file checks what fills up: queues, the disk, and the lists that wait for the operator.

func (s *survey) checkQueues(r store.Reader) error {
	queues, err := s.l.fullQueues(r)
	if err != nil {
		return err
	}
	if queues, err = s.inherited.omitQueues(r, queues); err != nil {
		return err
	}
	if err := s.checkQuotas(r, queues); err != nil {
		return err
	}
	stuck, err := purgeCondition(r, s.Job(admin.JobPurge))
	if err != nil {
		return err
	}
	s.add(stuck)
	return r.Queues(store.ByOldest, nil, func(q store.Queue) bool { s.Oldest = q.Oldest; return false })
}

// fullQueues is Relay.FullQueues without the floods that the operator has dealt with.
func (l *Local) fullQueues(r store.Reader) (list []relay.QuotaUsage, err error) {
	all, err := l.o.Relay.FullQueues(r)
	if err != nil {
		return nil, err
	}
	for _, u := range all {
		if contained, err := isContained(r, u, l.now()); err != nil {
			return nil, err
		} else if !contained {
			list = append(list, u)
		}
	}
	return list, nil
}

// isContained reports whether u is a sender's share of a queue, and the sender is blocked or most
// of that mail is held. A queue that held mail fills is still a problem, for its other senders.
func isContained(r store.Reader, u relay.QuotaUsage, now time.Time) (bool, error) {
	if u.Kind != relay.QuotaOfSender {
		return false, nil
	}
	if _, err := r.Denied(u.Sender.Fingerprint, "", now); !errors.Is(err, store.ErrNotFound) {
		return err == nil, err
	}
	q, err := r.Queue(u.Host.Key)
	if err != nil {
		return false, translateNotFound(err, nil)
	}
	// Held mail is not counted by sender, so assume that all the rest of the queue is this sender's.
	isRestSmall := q.Items-q.Held.Items < u.Limit.Items/2 && q.Bytes-q.Held.Bytes < u.Limit.Bytes/2
	return u.Percent >= 50 && q.Held.Items > 0 && isRestSmall, nil
}

// maxAlertedQueues is how many queues are remembered as alerted. While that many are
// nearly full, further ones wait for the daily reminder.
const maxAlertedQueues = 10

// checkQuotas finds the queues that are nearly full. They share one alert, which repeats early
// only when another queue fills. A queue counts as new again once it has drained so far that
// Relay.FullQueues omits it.
func (s *survey) checkQuotas(r store.Reader, list []relay.QuotaUsage) error {
	var covered []string
	var fresh, old []relay.QuotaUsage
	for _, u := range list {
		if slices.Contains(s.ledger.FullQueues, u.Name()) {
			old, covered = append(old, u), append(covered, u.Name())
		} else if u.NearlyFull() {
			fresh = append(fresh, u)
		}
	}
	cause, errCause := s.l.describeFullQueues(r, list)
	alertText, errAlert := s.l.describeFullQueues(r, slices.Concat(fresh, old))
	c := health.QueueFull.When(cause)
	c.AlertText = alertText
	for _, u := range fresh[:min(len(fresh), max(0, maxAlertedQueues-len(old)))] {
		covered = append(covered, u.Name())
		if s.ledger.IsOpen(c) { // an alert that bypasses the store would otherwise repeat at every check
			c.RepeatAt = s.l.now()
		}
	}
	s.baselines.FullQueues = slices.Sorted(slices.Values(covered))
	s.add(c)
	if len(old) > 0 { // a queue just below the threshold does not resolve the alert
		s.unsettled = append(s.unsettled, c.Kind)
	}
	return errors.Join(errCause, errAlert)
}

// sweepsBehind is how many sweeps must fall behind before that is a problem: an hour's worth.
const sweepsBehind = 6

// checkSweep finds that the sweep's backlog keeps growing.
func (s *survey) checkSweep(r store.Reader) error {
	if !s.thorough {
		return nil
	}
	backlog, err := relay.ReadSweepBacklog(r)
	if backlog.Sweeps >= sweepsBehind {
		s.add(health.SweepBehind.Because("", fmt.Sprintf("the last %s did not finish, and their backlog grew by %s", display.Plural(backlog.Sweeps, "sweep"), display.Plural(backlog.Growth, "row"))))
	}
	return err
}

// checkNotices finds the conditions that leave the relay healthy.
func (s *survey) checkNotices(r store.Reader) error {
	if !s.thorough {
		return nil
	}
	s.checkDisk()
	if err := s.checkBacklog(r); err != nil {
		return err
	}
	pending, err := s.l.o.Relay.Pending(r)
	s.Pending = len(pending)
	isOwn := func(host relay.JoinRequest) bool { return !s.inherited.includes(host.LastSeen) }
	if slices.ContainsFunc(pending, isOwn) { // one condition for all, so that unenrolled hosts cannot multiply the alerts
		s.add(health.EnrolmentPending.When("a host is waiting for approval: " + seePending))
	}
	return err
}

// checkDisk finds that free disk space is low. It then counts as low until free space is 25%
// above the threshold, so that hovering around the threshold alerts only once.
func (s *survey) checkDisk() {
	size := s.Store
	if size.Low || size.Disk == 0 { // a full disk has its own condition, and 0 means unknown
		return
	}
	size.Free += size.Reusable
	if s.l.monitor.Has(health.DiskLow) || s.ledger.IsOpen(health.DiskLow.If(true)) {
		size.Free -= size.Free / 5
	} else if s.l.o.Backups.ScratchClaimed() { // a check frees its space when mail needs it
		return
	}
	if isDiskLow(size) {
		s.add(health.DiskLow.When("free disk space is low: free some space or enlarge the disk before new mail is refused; " + describeFreeSpace(s.Store) + s.l.backups.ReplacedNote()))
	}
}

// isDiskLow reports whether less than a tenth of the disk is free, or less than twice the
// space at which the store refuses new mail.
func isDiskLow(size store.Size) bool {
	return size.Free < max(size.Disk/10, 2*store.LeastFree(size.Disk))
}

func describeFreeSpace(size store.Size) string {
	return fmt.Sprintf("%d of %d MiB are free", size.Free>>20, size.Disk>>20)
}

// checkBacklog finds that the held items and the alerts to review are piling up.
func (s *survey) checkBacklog(r store.Reader) error {
	held, err := s.countOwnHeld(r)
	if err != nil {
		return err
	}
	deliveries, _, err := s.countOwnUnresolved(r)
	if err != nil {
		return err
	}
	toReview := deliveries[store.DeliveryReview]
	var growing bool
	s.baselines.Backlog, growing = s.ledger.Backlog.Observe(held+toReview, s.l.now())
	if growing {
		s.add(health.Backlog.When(fmt.Sprintf("%s: %s, %s that may have arrived; see: agentmbx relay admin quarantine, agentmbx relay admin alerts",
			display.PluralOf(held+toReview, "entry needs review", "entries need review"), display.Plural(held, "held item"), display.Plural(toReview, "alert"))))
	}
	return nil
}
