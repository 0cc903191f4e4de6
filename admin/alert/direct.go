package alert

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// directKey identifies the alerts of one kind and subject on one channel.
type directKey struct{ channel, kind, subject string }

// directSend is what this process remembers about them, in place of a stored delivery.
type directSend struct {
	sentAt   time.Time // when one arrived or may have arrived
	alertAt  time.Time // the time of that alert
	retryAt  time.Time
	attempts int // failed attempts since sentAt
}

// maxDirectBackoff is short because direct alerts are few and urgent.
const maxDirectBackoff = time.Minute

// SendDirect sends an alert without using the store, to the channels that the rules select.
// It returns false if a channel must wait for a retry, a quiet period or its rule's Repeat.
// The caller then calls it again with the same a.At, which skips the finished channels.
// Calls must not overlap.
//
// The alert has no delivery, so only the log shows its outcome, and only this process
// remembers it. An alert that may have arrived is not sent again.
func (dp *Dispatcher) SendDirect(ctx context.Context, a store.Alert) (done bool) {
	var group sync.WaitGroup
	var waiting atomic.Bool
	s := dp.settings.Load()
	for _, ch := range s.Channels {
		if rule, ok := s.ruleForAlert(a.Kind, a.Subject, ch.Name()); ok {
			group.Go(func() {
				if !dp.sendDirectTo(ctx, ch, rule, a) {
					waiting.Store(true)
				}
			})
		}
	}
	group.Wait()
	return !waiting.Load()
}

func (dp *Dispatcher) sendDirectTo(ctx context.Context, ch Channel, rule Rule, a store.Alert) (done bool) {
	key, now := directKey{ch.Name(), a.Kind, a.Subject}, dp.now()
	dp.mu.Lock()
	last := dp.direct[key]
	dp.mu.Unlock()
	if last.alertAt.Equal(a.At) {
		return true
	}
	sentRecently := a.Kind != KindResolved && now.Sub(last.sentAt).Abs() < rule.Repeat
	inQuietHours := rule.Quiet.nextAllowed(now).After(now)
	backingOff := now.Before(last.retryAt) && last.retryAt.Sub(now) <= maxRetryAfter
	if sentRecently || inQuietHours || backingOff {
		return false
	}
	sent, err := dp.sendWhole(ctx, ch, a)
	details := []any{"kind", a.Kind, "channel", ch.Name(), "to", ch.To()}
	if done = sent > 1 || err == nil || ClassOf(err) != NotSent; done {
		last = directSend{sentAt: now, alertAt: a.At}
	} else {
		last.attempts++
		last.retryAt = now.Add(max(min(backoffAfter(last.attempts), maxDirectBackoff), retryAfterOf(err)))
	}
	dp.mu.Lock()
	dp.direct[key] = last
	if done && a.Kind == KindResolved { // the next alert begins a new episode
		kind, subject := Topic(a.Kind, a.Subject)
		delete(dp.direct, directKey{ch.Name(), kind, subject})
	}
	dp.mu.Unlock()
	if err == nil {
		dp.log.Info("alert delivered without the store", details...)
	} else {
		dp.log.Error("cannot deliver an alert without the store", append(details, "retry", !done, "err", safeErrorText(err))...)
	}
	return done
}

// sendWhole sends the parts of an alert until one fails, and returns how many it tried.
func (dp *Dispatcher) sendWhole(ctx context.Context, ch Channel, a store.Alert) (sent int, sendErr error) {
	m := Message{ID: newID(), Kind: a.Kind, Subject: a.Subject, Text: dp.withRelayNote(a.Text), Relay: dp.options.Relay, Alerts: 1, At: a.At}
	parts, sendErr := dp.splitMessage(ch, m, &store.Delivery{})
	m.Parts = len(parts)
	for ; sent < len(parts) && isConfirmed(sendErr); sent++ {
		sendErr = dp.sendPart(ctx, ch, m, sent, parts[sent])
	}
	return sent, sendErr
}

// Notify makes one attempt to send an alert to a channel, without the store, and reports whether
// it arrived. The result counts towards [Dispatcher.FailingChannels]. The rules apply only so
// far that a channel which gets no kind of alert does not get this one.
func (dp *Dispatcher) Notify(ctx context.Context, channel string, a store.Alert) (arrived bool) {
	s := dp.settings.Load()
	ch := s.findChannel(channel)
	if ch == nil || !s.sendsAnyTo(channel) {
		return false
	}
	_, err := dp.sendWhole(ctx, ch, a)
	if isConfirmed(err) {
		err = nil
		dp.log.Info("alert delivered without the store", "kind", a.Kind, "channel", channel, "to", ch.To())
	} else {
		dp.log.Warn("the alert channel still does not work", "channel", channel, "to", ch.To(), "err", safeErrorText(err))
	}
	dp.recordHealth(channel, err)
	return err == nil
}
