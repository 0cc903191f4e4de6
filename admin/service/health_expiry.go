package service

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// This file finds the hosts whose mail will soon expire.

const (
	// expiryNotice is how long before its expiry a message is urgent; see store.ExpiryQuery.
	expiryNotice = 3 * day
	// expiryStepItems is how many items one survey examines.
	expiryStepItems = 10_000
	// expiryRescan is how long a finished pass is reused while the store's counters stay the same.
	expiryRescan = 5 * time.Minute
	// maxExpiringNames is how many hosts the notice names.
	maxExpiringNames = 5
)

// expiryScan reads the queued items in the order of their expiry, in passes. Each survey takes one
// step, so any number of receipts can delay a finding but not prevent it. A pass ends once it has
// seen the first waiting message and all that can be urgent. Most take one step.
//
// Surveys share an expiryScan, so it is never modified.
type expiryScan struct {
	last    expiryPass // the last that finished
	current expiryPass // zero between passes
}

type expiryPass struct {
	began  time.Time
	queues queueState // at that time
	cursor time.Time
	first  time.Time // the earliest expiry
	hosts  expiringHosts
}

// queueState changes with almost every change of the queues, and a survey has already read it.
type queueState struct {
	epoch  string
	totals store.Totals
	oldest int64
}

type expiringHosts map[wire.PublicKey]store.ExpiringHost

// with returns a copy of m that includes list, and has each host's earliest times.
func (m expiringHosts) with(list []store.ExpiringHost) expiringHosts {
	all := expiringHosts{}
	maps.Copy(all, m)
	for _, h := range list {
		old := all[h.Key]
		h.UrgentAt, h.ExpiresAt = earliest(old.UrgentAt, h.UrgentAt), earliest(old.ExpiresAt, h.ExpiresAt)
		all[h.Key] = h
	}
	return all
}

// earliest ignores a zero time.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// advanceExpiryScan takes the next step, unless the last pass is still valid.
func (s *survey) advanceExpiryScan(ctx context.Context, now time.Time) (*expiryScan, error) {
	queues := queueState{s.Epoch, s.Totals, s.Oldest.UnixMilli()}
	old := s.l.expiry.Load()
	next := *cmp.Or(old, &expiryScan{})
	switch {
	case s.Oldest.IsZero(): // nothing is queued
		next = expiryScan{last: expiryPass{began: now, queues: queues}}
	case next.current.began.IsZero() && next.last.queues == queues && now.Sub(next.last.began).Abs() < expiryRescan:
		return old, nil
	default:
		pass := next.current
		if pass.began.IsZero() {
			pass = expiryPass{began: now, queues: queues}
		}
		q := store.ExpiryQuery{After: pass.cursor, Until: now.Add(expiryNotice + expiryRescan), ListFrom: s.inherited.At, Notice: expiryNotice, Limit: expiryStepItems}
		step, err := store.View(ctx, s.l.o.Store, func(r store.Reader) (store.ExpiryStep, error) {
			in, err := r.Info()
			if err != nil {
				return store.ExpiryStep{}, err
			}
			q.From = in.ExpiryFrom
			return r.ScanExpiry(q)
		})
		if err != nil {
			return nil, fmt.Errorf("check when queued mail expires: %w", err)
		}
		pass.cursor, pass.first, pass.hosts = step.End, earliest(pass.first, step.First), pass.hosts.with(step.Hosts)
		next.current = pass
		if step.End.IsZero() || !pass.first.IsZero() && step.End.After(q.Until) {
			next = expiryScan{last: pass}
		}
	}
	s.l.expiry.CompareAndSwap(old, &next) // a concurrent survey may have taken the same step
	return &next, nil
}

// listUrgent returns the hosts that have urgent mail, in the order of its expiry. It omits jobs, whose
// mail is expected to expire if they are killed.
func (e *expiryScan) listUrgent(now time.Time) []store.ExpiringHost {
	all := e.last.hosts.with(slices.Collect(maps.Values(e.current.hosts)))
	list := slices.DeleteFunc(slices.Collect(maps.Values(all)), func(h store.ExpiringHost) bool {
		return h.UrgentAt.After(now) || wire.IsJob(h.Name, h.Key)
	})
	slices.SortFunc(list, func(a, b store.ExpiringHost) int {
		return cmp.Or(a.ExpiresAt.Compare(b.ExpiresAt), strings.Compare(a.Name, b.Name), slices.Compare(a.Key[:], b.Key[:]))
	})
	return list
}

// checkExpiry sets NextExpiry, and finds the condition MailExpiring.
func (s *survey) checkExpiry(ctx context.Context) error {
	if !s.thorough {
		return nil
	}
	now := s.l.now()
	scan, err := s.advanceExpiryScan(ctx, now)
	if err != nil {
		return err
	}
	s.NextExpiry = earliest(scan.last.first, scan.current.first)
	if scan.last.began.IsZero() || s.Clock != nil {
		s.unsettled = append(s.unsettled, health.MailExpiring)
	}
	hosts := scan.listUrgent(now)
	// After a clock jump, all mail may seem old, and none expires until the clock is trusted.
	isOpen := s.ledger.IsOpen(health.MailExpiring.If(true))
	mayBegin := len(hosts) > 0 && s.Clock == nil
	if !isOpen && !mayBegin {
		return nil
	}
	err = s.l.o.Store.View(ctx, func(r store.Reader) error {
		acknowledged, err := store.StateJSON[time.Time](r, state.ExpirySeen)
		if err != nil {
			return err
		}
		if !acknowledged.After(now) { // otherwise the clock was ahead
			hosts = slices.DeleteFunc(hosts, func(h store.ExpiringHost) bool { return !h.UrgentAt.After(acknowledged) })
		}
		if len(hosts) > 0 {
			return s.addExpiringMail(r, hosts)
		}
		if isOpen {
			return s.describeExpiryEnd(r)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("check for %s: %w", health.MailExpiring.ID, err)
	}
	s.expiryCovered = earliest(now, scan.last.began.Add(expiryRescan)) // how far ahead that pass has read
	for _, h := range hosts {
		if h.UrgentAt.After(s.expiryCovered) {
			s.expiryCovered = h.UrgentAt
		}
	}
	return nil
}

// addExpiringMail adds one condition for all hosts, so that they share an alert.
func (s *survey) addExpiringMail(r store.Reader, hosts []store.ExpiringHost) error {
	names := make([]string, len(hosts))
	for i, h := range hosts[:min(len(hosts), maxExpiringNames)] {
		since, err := s.l.readOfflineSince(r, h.Key)
		if err != nil {
			return err
		}
		names[i] = labelHost(h.Name, h.Key)
		if !since.IsZero() {
			names[i] = fmt.Sprintf("%s (%s, offline since %s)", display.Line(h.Name), h.Key.Fingerprint(), display.Time(since))
		}
	}
	s.add(health.MailExpiring.Because("", fmt.Sprintf("it waits for %s, and the first message is due to expire at %s",
		joinHosts(names, maxExpiringNames), display.Time(hosts[0].ExpiresAt))))
	return nil
}

// describeExpiryEnd says how many messages have expired since the open alert of MailExpiring began. A sweep
// logs its counts at its end, so the alert stays open until then.
func (s *survey) describeExpiryEnd(r store.Reader) error {
	if _, err := r.LastRun(admin.JobSweep, ""); !errors.Is(err, store.ErrNotFound) {
		s.unsettled = append(s.unsettled, health.MailExpiring)
		return err
	}
	sweeps, err := r.Log("sweep", 0, store.LogKeep)
	if err != nil {
		return err
	}
	var expired int64
	since, complete := s.ledger.Began(health.MailExpiring.If(true)), len(sweeps) < store.LogKeep
	for _, entry := range sweeps {
		var result relay.SweepResult
		if entry.At.Before(since) {
			complete = true
		} else if json.Unmarshal(entry.Receipt, &result) == nil { // an imported entry may have another shape
			expired += result.Expired.Envelopes
		}
	}
	count := display.Plural(expired, "message") + " expired"
	switch {
	case since.IsZero(): // an earlier release has raised the alert
	case expired > 0 && complete:
		s.endNotes[health.MailExpiring] = count + " meanwhile"
	case expired > 0:
		s.endNotes[health.MailExpiring] = "at least " + count + " meanwhile"
	case complete:
		s.endNotes[health.MailExpiring] = "no message expired meanwhile: the mail was collected or held, or you revoked its host or acknowledged the notice"
	}
	return nil
}

func init() { registerAcknowledgement(health.MailExpiring, (*Local).acknowledgeExpiry) }

// acknowledgeExpiry ends the condition MailExpiring. It stores only a time. That covers each
// reported host for as long as it has a message that was urgent by then, and no host whose mail
// becomes urgent later.
func (l *Local) acknowledgeExpiry(ctx context.Context, a admin.AcknowledgeAction) (admin.AcknowledgeResult, error) {
	c, s, err := l.findActive(ctx, health.MailExpiring, "that mail is close to its expiry")
	if err != nil {
		return admin.AcknowledgeResult{}, err
	}
	return l.dismiss(ctx, a, func(tx store.Tx) (health.Condition, error) {
		return c, store.SetStateJSON(tx, state.ExpirySeen, s.expiryCovered)
	})
}
