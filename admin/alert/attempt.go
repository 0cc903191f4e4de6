package alert

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// An attempt has three steps, and the process may crash after any of them:
//
//  1. Commit the sending state. Nothing is sent before this.
//  2. Send the parts, committing each confirmation before the next part.
//  3. Commit the outcome.
//
// A delivery that is in the sending state at start-up may have arrived, so it is not sent
// again.

// attemptDelivery makes one attempt and returns the delivery's new state and the reason it
// did not arrive. The state is "" if no attempt was made, because the delivery changed
// concurrently or was deferred. err reports a store failure.
func (dp *Dispatcher) attemptDelivery(ctx context.Context, timeUp func() bool, ch Channel, d store.Delivery) (state string, sendErr, err error) {
	now := dp.now()
	updated, deferred, err := dp.deferDelivery(ctx, ch, d, now)
	if err != nil {
		return "", nil, err
	}
	if deferred {
		return "", nil, ignoreChanged(dp.commitTransition(ctx, transition{d, updated}))
	}
	m := Message{ID: d.ID, Kind: d.Kind, Subject: d.Subject, Text: d.Text, Relay: dp.options.Relay, Alerts: d.Alerts, At: d.CreatedAt}
	if d.Parts == 0 { // the first attempt stores the final text, so that every later one has the same parts
		m.Text = dp.withRelayNote(m.Text)
	}
	parts, sendErr := dp.splitMessage(ch, m, &d)
	if sendErr != nil {
		updated := dp.applyResult(d, sendErr, now)
		dp.logAttempt(updated, sendErr)
		return updated.State, sendErr, ignoreChanged(dp.commitTransition(ctx, transition{d, updated}))
	}
	m.Parts = len(parts)

	sent := d
	sent.State, sent.StartedAt, sent.NextAt, sent.To = store.DeliverySending, now, time.Time{}, ch.To()
	sent.Attempts, sent.Parts, sent.Text = d.Attempts+1, len(parts), m.Text
	if err := dp.commitTransition(ctx, transition{d, sent}); errors.Is(err, errChanged) {
		return "", nil, nil
	} else if err != nil { // nothing was sent; if the commit took effect anyway, the next pass reverts it
		dp.addUnsaved(transition{sent, d})
		return "", nil, err
	}
	sendErr, err = dp.sendParts(ctx, timeUp, ch, m, parts, &sent)
	t := transition{sent, dp.applyResult(sent, sendErr, dp.now())}
	dp.logAttempt(t.to, sendErr)
	if err == nil {
		err = ignoreChanged(dp.commitTransition(withoutTerm(ctx), t))
	}
	if err != nil { // the next pass stores the outcome
		dp.addUnsaved(t)
	}
	if isConfirmed(sendErr) {
		sendErr = nil
	}
	return t.to.State, sendErr, err
}

// splitMessage returns the parts of a message, and updates d so that d.Confirmed refers to them.
func (dp *Dispatcher) splitMessage(ch Channel, m Message, d *store.Delivery) (parts []string, sendErr error) {
	defer dp.recoverPanic(ch, Fatal, &sendErr)
	if n, ok := ch.(ntfyChannel); ok {
		parts = n.resumeParts(m, d)
	} else {
		parts = ch.Split(m)
		setMark(d, ch.Mark())
	}
	switch {
	case len(parts) == 0 || len(parts) > store.DeliveryParts:
		return nil, fatal("the channel cannot split the text into parts")
	case d.Confirmed != 0 && len(parts) != d.Parts:
		return nil, &SendError{Class: Fatal, Err: fmt.Errorf("the text now splits into %s, not %d, so the missing parts are unknown: forward it yourself, then discard the delivery", display.Plural(len(parts), "part"), d.Parts)}
	}
	return parts, nil
}

// setMark records the destination of d. A new destination has received no part yet.
func setMark(d *store.Delivery, mark string) {
	if d.Mark != mark {
		d.Mark, d.Confirmed = mark, 0
	}
}

// sendParts sends the unconfirmed parts and records each confirmation in sent. sendErr is
// the worst send error. err reports a store failure, in which case the last confirmation
// exists only in sent and no further part was started.
func (dp *Dispatcher) sendParts(ctx context.Context, timeUp func() bool, ch Channel, m Message, parts []string, sent *store.Delivery) (sendErr, err error) {
	left := len(parts) - confirmedParts(*sent)
	for i, text := range parts {
		if sent.Confirmed>>i&1 == 1 {
			continue
		}
		left--
		if timeUp() {
			return worseError(sendErr, notSent("sending was interrupted before the last part")), nil
		}
		if dp.checkOwnership(ctx, *sent) != nil {
			return worseError(sendErr, notSent("sending stopped because this replica lost the database connection or is no longer the leader")), nil
		}
		e := dp.sendPart(ctx, ch, m, i, text)
		sendErr = worseError(sendErr, e)
		if !isConfirmed(e) {
			if !dp.settings.Load().BestEffort {
				return sendErr, nil
			}
			continue
		}
		before := *sent
		sent.Confirmed |= 1 << i
		if left == 0 {
			break // stored together with the outcome
		}
		if err := dp.commitTransition(withoutTerm(ctx), transition{before, *sent}); err != nil {
			return worseError(sendErr, notSent("sending stopped because a confirmed part could not be recorded in the store")), ignoreChanged(err)
		}
	}
	return sendErr, nil
}

const (
	sendTimeout = 20 * time.Second // longer than a channel's own timeout
	// shutdownGrace is how long a part in flight may continue at shutdown. An interrupted
	// part would need review.
	shutdownGrace = 5 * time.Second
)

func (dp *Dispatcher) sendPart(ctx context.Context, ch Channel, m Message, part int, text string) (sendErr error) {
	sending, cancel := context.WithTimeout(context.WithoutCancel(ctx), sendTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(shutdownGrace, cancel) })()
	defer dp.recoverPanic(ch, MaybeSent, &sendErr)
	return ch.Send(sending, m, part, text)
}

// recoverPanic turns a channel's panic into a send error, so that an alert cannot crash the
// relay. It omits the panic value, which may contain secrets.
func (dp *Dispatcher) recoverPanic(ch Channel, as Class, sendErr *error) {
	if recover() != nil {
		dp.log.Error("alert channel panicked", "channel", ch.Name(), "stack", string(debug.Stack()))
		*sendErr = &SendError{Class: as, Err: errors.New("internal error: see the relay's log")}
	}
}

// isConfirmed reports whether a part reached at least some of its recipients.
func isConfirmed(sendErr error) bool { return sendErr == nil || ClassOf(sendErr) == PartlySent }

// worseError returns the more severe error, in the order MaybeSent, Fatal, NotSent, PartlySent.
// Of two NotSent errors, it returns the one with the longer RetryAfter.
func worseError(a, b error) error {
	rank := func(err error) int {
		if err == nil {
			return 0
		}
		return map[Class]int{PartlySent: 1, NotSent: 2, Fatal: 3, MaybeSent: 4}[ClassOf(err)]
	}
	if rank(b) > rank(a) {
		return b
	}
	if rank(b) == rank(a) && retryAfterOf(b) > retryAfterOf(a) {
		return b
	}
	return a
}

// applyResult returns d in the state that follows an attempt that ended with sendErr. First
// attempts, retries and crash recovery all use it.
func (dp *Dispatcher) applyResult(d store.Delivery, sendErr error, now time.Time) store.Delivery {
	d.NextAt, d.EndedAt, d.Error = time.Time{}, now, safeErrorText(sendErr)
	switch class := ClassOf(sendErr); {
	case isConfirmed(sendErr):
		d.State = store.DeliveryDelivered
	case class == MaybeSent:
		d.State = store.DeliveryReview
	case class == Fatal || shouldGiveUp(d, now):
		d.State = store.DeliveryFailed
	default:
		next := now.Add(max(backoffAfter(d.Attempts), retryAfterOf(sendErr)))
		d.State, d.EndedAt, d.NextAt = store.DeliveryPending, time.Time{}, dp.settings.Load().afterQuiet(d, next)
	}
	return d
}

const maxBackoff = 10 * time.Minute

// backoffAfter returns the wait after the nth attempt.
func backoffAfter(n int) time.Duration {
	return backoff.Step(n-1, 5*time.Second, 25*time.Second, 2*time.Minute, maxBackoff)
}

// shouldGiveUp reports whether to stop retrying d. A delivery fails when it is a day old
// and has had about an hour of attempts, so one that a rule, downtime or the operator
// delayed is still retried. It also fails after a day's worth of attempts, in case the
// clock has stopped.
func shouldGiveUp(d store.Delivery, now time.Time) bool {
	const anHour, aDay = 10, 150 // numbers of attempts
	if d.Attempts >= aDay {
		return true
	}
	return now.Sub(d.CreatedAt) >= day && d.Attempts >= anHour
}

func retryAfterOf(sendErr error) time.Duration {
	if e, ok := errors.AsType[*SendError](sendErr); ok && e.Class == NotSent {
		return min(max(e.RetryAfter, 0), maxRetryAfter)
	}
	return 0
}

// safeErrorText returns the text to store and log for a send error. It shows only a
// SendError's text, because other errors may contain the channel's secrets.
func safeErrorText(sendErr error) string {
	if sendErr == nil {
		return ""
	}
	if e, ok := errors.AsType[*SendError](sendErr); ok {
		return wire.TruncateUTF16(e.Error(), 500)
	}
	return "the channel did not report whether the alert arrived"
}

func (dp *Dispatcher) logAttempt(d store.Delivery, sendErr error) {
	details := []any{"id", d.ID, "kind", d.Kind, "channel", d.Channel, "to", d.To, "attempts", d.Attempts}
	if sendErr == nil {
		dp.log.Info("alert delivered", details...)
		return
	}
	details = append(details, "confirmed_parts", confirmedParts(d), "parts", d.Parts, "err", safeErrorText(sendErr))
	switch d.State {
	case store.DeliveryDelivered:
		dp.log.Warn("alert delivered to only some recipients", details...)
	case store.DeliveryPending:
		dp.log.Warn("alert not sent; will retry", append(details, "next", d.NextAt.Format(time.RFC3339))...)
	case store.DeliveryReview:
		dp.log.Error("alert may have arrived; it needs review and will not be retried", append(details, "see", "agentmbx relay admin alerts show "+d.ID)...)
	default:
		dp.log.Error("alert delivery failed", append(details, "see", "agentmbx relay admin alerts show "+d.ID)...)
	}
}
