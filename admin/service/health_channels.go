package service

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/fault"
)

// This file checks that alerts arrive.

// checkChannels finds the alert channels whose last attempt failed, until a later one
// succeeds or the operator has resolved every delivery.
func (s *survey) checkChannels() {
	dispatcher, ok := s.l.parts.Dispatcher.(directDispatcher)
	open := s.Deliveries[store.DeliveryPending] + s.Deliveries[store.DeliverySending] + s.Deliveries[store.DeliveryReview] + s.Deliveries[store.DeliveryFailed]
	if !ok || open == 0 || !s.isLeader() {
		return
	}
	failing := dispatcher.FailingChannels()
	for _, name := range dispatcher.UnconfirmedChannels() { // an earlier process may have seen them fail
		if failing[name] == "" && s.ledger.IsOpen(health.ChannelFailing.Because(name, "")) {
			failing[name] = "no alert has arrived since it failed"
		}
	}
	for _, name := range slices.Sorted(maps.Keys(failing)) {
		s.add(health.ChannelFailing.Because(name, failing[name]))
	}
}

// summaryAt is the time of day, in UTC, at which unresolved deliveries alert.
const summaryAt = 8 * time.Hour

// checkDeliveries finds the deliveries that the operator must resolve. Those that may have
// arrived are only a notice once their channels have been notified of them.
func (s *survey) checkDeliveries(r store.Reader) (err error) {
	if s.Deliveries, err = r.DeliveryCounts(); err != nil {
		return err
	}
	oldest, err := r.WaitingDelivery()
	if errors.Is(err, store.ErrNotFound) {
		return nil
	} else if err != nil {
		return err
	}
	s.Waiting = new(deliverySummary(oldest))
	counts, since, err := s.countOwnUnresolved(r)
	if err != nil || since.IsZero() {
		return err
	}
	unnotified, err := s.l.readUnnotified(r)
	kind := health.AlertsUnresolved
	if len(unnotified) == 0 && counts[store.DeliveryFailed] == 0 {
		kind = health.AlertsToReview
	}
	c := kind.When(describeUnresolved(counts, since))
	c.AlertAt, c.RepeatAt = lastSummaryTime(since).Add(24*time.Hour), lastSummaryTime(s.l.now())
	s.add(c)
	return err
}

func lastSummaryTime(before time.Time) time.Time {
	return before.Add(-summaryAt).Truncate(24 * time.Hour).Add(summaryAt)
}

// describeUnresolved describes the deliveries that need review or have failed.
func describeUnresolved(counts map[string]int64, since time.Time) string {
	var what []string
	if n := counts[store.DeliveryReview]; n > 0 {
		what = append(what, fmt.Sprintf("%d to review", n))
	}
	if n := counts[store.DeliveryFailed]; n > 0 {
		what = append(what, fmt.Sprintf("%d failed", n))
	}
	return fmt.Sprintf("unresolved alert deliveries: %s, the oldest since %s; see: agentmbx relay admin alerts", strings.Join(what, " and "), display.Time(since))
}

// recentUnresolved is how many deliveries of each state readUnnotified reads.
const recentUnresolved = 20

// readUnnotified returns the channels with unresolved deliveries that they were not notified
// of, and when the newest of those ended.
func (l *Local) readUnnotified(r store.Reader) (map[string]time.Time, error) {
	inherited, err := l.readInheritance(r)
	if err != nil {
		return nil, err
	}
	notified, err := store.StateJSON[map[string]time.Time](r, state.AlertsNotified)
	if err != nil {
		return nil, err
	}
	newest := map[string]time.Time{}
	for _, state := range []string{store.DeliveryReview, store.DeliveryFailed} {
		read := 0
		if err := r.Deliveries(state, nil, func(d store.Delivery) bool {
			if inherited.includes(d.CreatedAt) {
				return false
			}
			if d.EndedAt.After(notified[d.Channel]) && d.EndedAt.After(newest[d.Channel]) {
				newest[d.Channel] = d.EndedAt
			}
			read++
			return read < recentUnresolved
		}); err != nil {
			return nil, err
		}
	}
	return newest, nil
}

const (
	followUpPoll   = 5 * time.Second
	firstFollowUp  = 30 * time.Second
	longestBetween = time.Hour // a channel that never confirms may still show each attempt
)

// followUp is the schedule of the notifications to one channel.
type followUp struct {
	at       time.Time
	attempts int
}

// followUpDeliveries notifies each channel of its unresolved deliveries, until ctx ends. Those
// are never sent again, so nothing else would show that the channel works again.
func (l *Local) followUpDeliveries(ctx context.Context) {
	schedule := map[string]followUp{}
	for backoff.Sleep(ctx, followUpPoll) == nil {
		var err error
		if l.monitor.Has(health.AlertsUnresolved) {
			err = l.notifyChannels(ctx, schedule)
		} else {
			clear(schedule)
		}
		if ctx.Err() == nil {
			fault.Task(l.log, "notify channels of unresolved alerts", err)
		}
	}
}

// notifyChannels sends the notifications that are due, and updates their schedule.
func (l *Local) notifyChannels(ctx context.Context, schedule map[string]followUp) error {
	dispatcher, ok := l.parts.Dispatcher.(directDispatcher)
	if !ok {
		return nil
	}
	unnotified, err := store.View(store.WithRecurring(ctx, "unnotified"), l.o.Store, l.readUnnotified)
	if err != nil {
		return err
	}
	maps.DeleteFunc(schedule, func(channel string, _ followUp) bool { return unnotified[channel].IsZero() })
	note := store.Alert{At: l.now(), Kind: health.AlertsUnresolved.Alert, Text: "earlier alerts to this channel may not have arrived; see: agentmbx relay admin alerts"}
	for channel, through := range unnotified {
		next, scheduled := schedule[channel]
		if scheduled && l.o.Now().Before(next.at) {
			continue
		}
		if scheduled && dispatcher.Notify(ctx, channel, note) {
			if err := l.recordNotified(ctx, channel, through); err != nil {
				return err
			}
			l.monitor.Wake()
		}
		schedule[channel] = followUp{l.o.Now().Add(backoff.Double(firstFollowUp, longestBetween, next.attempts)), next.attempts + 1}
	}
	return nil
}

func (l *Local) recordNotified(ctx context.Context, channel string, through time.Time) error {
	return l.o.Store.Update(ctx, func(tx store.Tx) error {
		earlier, err := store.StateJSON[map[string]time.Time](tx, state.AlertsNotified)
		if err != nil {
			return err
		}
		notified := map[string]time.Time{}
		maps.Copy(notified, earlier)
		notified[channel] = through
		return store.SetStateJSON(tx, state.AlertsNotified, notified)
	})
}
