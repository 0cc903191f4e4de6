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

// sendDirectTo sends an alert to one channel if it is due, and reports whether that channel is finished.
func (dp *Dispatcher) sendDirectTo(ctx context.Context, ch Channel, rule Rule, a store.Alert) (done bool) {
	key, now := directKey{ch.Name(), a.Kind, a.Subject}, dp.now()
	dp.mu.Lock()
	last := dp.direct[key]
	dp.mu.Unlock()
	if last.alertAt.Equal(a.At) {
		return true
	}
	if last.mustWait(rule, a, now) {
		return false
	}

	tried, err := dp.sendWhole(ctx, ch, a)
	retry := shouldRetry(tried, err)
	if retry {
		dp.scheduleDirectRetry(key, last, now, err)
	} else {
		dp.finishDirect(key, a, now)
	}

	details := []any{"kind", a.Kind, "channel", ch.Name(), "to", ch.To()}
	if err == nil {
		dp.log.Info("alert delivered without the store", details...)
	} else {
		dp.log.Error("cannot deliver an alert without the store", append(details, "retry", retry, "err", safeErrorText(err))...)
	}
	return !retry
}

// mustWait reports whether the rule or an earlier failure forbids sending a now.
func (d directSend) mustWait(rule Rule, a store.Alert, now time.Time) bool {
	sentRecently := a.Kind != KindResolved && now.Sub(d.sentAt).Abs() < rule.Repeat
	inQuietHours := rule.Quiet.nextAllowed(now).After(now)
	backingOff := now.Before(d.retryAt) && d.retryAt.Sub(now) <= maxRetryAfter
	return sentRecently || inQuietHours || backingOff
}

// shouldRetry reports whether to send an alert again, given the results of sendWhole. A retry starts
// from the first part, so it is safe only if the failure is temporary and no part can have arrived.
func shouldRetry(tried int, sendErr error) bool {
	if sendErr == nil {
		return false
	}
	firstPartArrived := tried > 1
	return !firstPartArrived && ClassOf(sendErr) == NotSent
}

// scheduleDirectRetry counts a failed attempt, and sets the time of the next one.
func (dp *Dispatcher) scheduleDirectRetry(key directKey, last directSend, now time.Time, sendErr error) {
	last.attempts++
	backoff := min(backoffAfter(last.attempts), maxDirectBackoff)
	last.retryAt = now.Add(max(backoff, retryAfterOf(sendErr)))
	dp.mu.Lock()
	defer dp.mu.Unlock()
	dp.direct[key] = last
}

// finishDirect records that a must not be sent to the channel again.
func (dp *Dispatcher) finishDirect(key directKey, a store.Alert, now time.Time) {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	dp.direct[key] = directSend{sentAt: now, alertAt: a.At}
	if a.Kind == KindResolved { // if the problem returns, its alert need not wait for the rule's Repeat
		kind, subject := Topic(a.Kind, a.Subject)
		delete(dp.direct, directKey{key.channel, kind, subject})
	}
}

// sendWhole sends the parts of an alert until one fails, and returns how many it tried.
func (dp *Dispatcher) sendWhole(ctx context.Context, ch Channel, a store.Alert) (tried int, sendErr error) {
	m := Message{ID: newID(), Kind: a.Kind, Subject: a.Subject, Text: dp.withRelayNote(a.Text), Relay: dp.options.Relay, Alerts: 1, At: a.At}
	parts, sendErr := dp.splitMessage(ch, m, &store.Delivery{})
	m.Parts = len(parts)
	for ; tried < len(parts) && isConfirmed(sendErr); tried++ {
		sendErr = dp.sendPart(ctx, ch, m, tried, parts[tried])
	}
	return tried, sendErr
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
