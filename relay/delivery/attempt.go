package delivery

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// An attempt is three steps, each of which a crash may follow:
//
//  1. The marker is committed: state sending. Before it nothing was sent.
//  2. Part after part is sent; each confirmed one is committed before the next.
//  3. The outcome is committed.
//
// What stands as sending at a start may have arrived, and is not sent again.

// attempt sends one delivery as far as it gets, and answers the state that it is left
// in and why it did not arrive. The state is "" when it was not sent at all: somebody
// else has it, or it waits for the end of a quiet time. err is the store's.
func (c *Courier) attempt(ctx context.Context, over func() bool, ch Channel, d store.Delivery) (state string, fault, err error) {
	now := c.now()
	if at := c.settings.Load().loud(d, now); at.After(now) {
		put := d
		put.NextAt = at
		return "", nil, notMoved(c.replace(ctx, outcome{d, put}))
	}
	m := Message{ID: d.ID, Kind: d.Kind, Subject: d.Subject, Text: d.Text, Relay: c.o.Relay, Alerts: d.Alerts, At: d.CreatedAt}
	parts, fault := c.split(ch, m, &d)
	if fault != nil {
		put := c.after(d, fault, now)
		c.report(put, fault)
		return put.State, fault, notMoved(c.replace(ctx, outcome{d, put}))
	}
	m.Parts = len(parts)

	sent := d
	sent.State, sent.StartedAt, sent.NextAt, sent.To = store.DeliverySending, now, time.Time{}, ch.To()
	sent.Attempts, sent.Parts = d.Attempts+1, len(parts)
	if err := c.replace(ctx, outcome{d, sent}); errors.Is(err, errMoved) {
		return "", nil, nil
	} else if err != nil { // nothing was sent: should the marker be there all the same, the next pass takes it back
		c.owe(outcome{sent, d})
		return "", nil, err
	}
	fault, err = c.sendParts(ctx, over, ch, m, parts, &sent)
	o := outcome{sent, c.after(sent, fault, c.now())}
	c.report(o.is, fault)
	if err == nil {
		err = notMoved(c.replace(withoutTerm(ctx), o))
	}
	if err != nil { // it is known here, and the next pass stores it
		c.owe(o)
	}
	if took(fault) {
		fault = nil
	}
	return o.is.State, fault, err
}

// split returns the parts of a message, and updates d so that d.Confirmed refers to them.
func (c *Courier) split(ch Channel, m Message, d *store.Delivery) (parts []string, fault error) {
	defer c.survive(ch, Fatal, &fault)
	if n, ok := ch.(ntfyChannel); ok {
		parts = n.resume(m, d)
	} else {
		parts = ch.Split(m)
		setMark(d, ch.Mark())
	}
	switch {
	case len(parts) == 0 || len(parts) > store.DeliveryParts:
		return nil, fatal("the channel cannot split the text into parts")
	case d.Confirmed != 0 && len(parts) != d.Parts:
		return nil, &SendError{Class: Fatal, Err: fmt.Errorf("the text now splits into %d parts, not %d, so the missing parts are unknown: forward it yourself, then discard the delivery", len(parts), d.Parts)}
	}
	return parts, nil
}

// setMark records the destination of d. A new destination has received no part yet.
func setMark(d *store.Delivery, mark string) {
	if d.Mark != mark {
		d.Mark, d.Confirmed = mark, 0
	}
}

// sendParts sends the parts that are not confirmed, and notes in sent those that now
// are. fault is the worst of what went wrong. err is the store's: then the last
// confirmed part is known here alone, and no other was begun.
func (c *Courier) sendParts(ctx context.Context, over func() bool, ch Channel, m Message, parts []string, sent *store.Delivery) (fault, err error) {
	left := len(parts) - confirmed(*sent)
	for i, text := range parts {
		if sent.Confirmed>>i&1 == 1 {
			continue
		}
		left--
		if over() {
			return worse(fault, notSent("sending was interrupted before the last part")), nil
		}
		if c.stillSending(ctx, *sent) != nil {
			return worse(fault, notSent("sending stopped because this replica lost the database connection or is no longer the leader")), nil
		}
		e := c.send(ctx, ch, m, i, text)
		fault = worse(fault, e)
		if !took(e) {
			if !c.settings.Load().BestEffort {
				return fault, nil
			}
			continue
		}
		before := *sent
		sent.Confirmed |= 1 << i
		if left == 0 {
			break // the outcome's commit carries it
		}
		if err := c.replace(withoutTerm(ctx), outcome{before, *sent}); err != nil {
			return worse(fault, notSent("sending stopped because a confirmed part could not be recorded in the store")), notMoved(err)
		}
	}
	return fault, nil
}

const (
	sendTime = 20 * time.Second // more than a channel takes
	// stopTime is what a stop of the relay leaves to a part on its way: if it was cut
	// off nobody could say whether it arrived.
	stopTime = 5 * time.Second
)

func (c *Courier) send(ctx context.Context, ch Channel, m Message, part int, text string) (fault error) {
	sending, cancel := context.WithTimeout(context.WithoutCancel(ctx), sendTime)
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(stopTime, cancel) })()
	defer c.survive(ch, Doubtful, &fault)
	return ch.Send(sending, m, part, text)
}

// survive makes a fault of a panic in a channel: an alert must not end the relay.
// What the panic said is not repeated, since it may be anything.
func (c *Courier) survive(ch Channel, as Class, fault *error) {
	if recover() != nil {
		c.log.Error("alert channel panicked", "channel", ch.Name(), "stack", string(debug.Stack()))
		*fault = &SendError{Class: as, Err: errors.New("internal error: see the relay's log")}
	}
}

// took reports whether a part was confirmed, if not for all whom it is for.
func took(fault error) bool { return fault == nil || ClassOf(fault) == Partly }

// worse is the error that says more of what is to be done: doubtful before fatal
// before not sent before partly, and of two that were not sent the one that waits longer.
func worse(a, b error) error {
	rank := func(err error) int {
		if err == nil {
			return 0
		}
		return map[Class]int{Partly: 1, NotSent: 2, Fatal: 3, Doubtful: 4}[ClassOf(err)]
	}
	if ra, rb := rank(a), rank(b); rb > ra || rb == ra && retryAfterOf(b) > retryAfterOf(a) {
		return b
	}
	return a
}

// after is what becomes of a delivery by an attempt that ended like that. It decides
// for each, whether it is the first one or one after a start, and for what a dead
// process left.
func (c *Courier) after(d store.Delivery, fault error, now time.Time) store.Delivery {
	d.NextAt, d.EndedAt, d.Error = time.Time{}, now, faultText(fault)
	switch class := ClassOf(fault); {
	case took(fault):
		d.State = store.DeliveryDelivered
	case class == Doubtful:
		d.State = store.DeliveryReview
	case class == Fatal || tired(d, now):
		d.State = store.DeliveryFailed
	default:
		next := now.Add(max(patience(d.Attempts), retryAfterOf(fault)))
		d.State, d.EndedAt, d.NextAt = store.DeliveryPending, time.Time{}, c.settings.Load().loud(d, next)
	}
	return d
}

const maxPatience = 10 * time.Minute

// patience is how long to wait after the nth attempt.
func patience(n int) time.Duration {
	return backoff.Step(n-1, 5*time.Second, 25*time.Second, 2*time.Minute, maxPatience)
}

// tired reports whether a delivery that can't be sent is given up: when it is a day
// old. One that was held for a day, by a rule, by a relay that did not run or by a
// person, gets an hour of attempts all the same. And a day of attempts is enough
// where the clock does not go on.
func tired(d store.Delivery, now time.Time) bool {
	const anHour, aDay = 10, 150 // attempts
	return now.Sub(d.CreatedAt) >= day && d.Attempts >= anHour || d.Attempts >= aDay
}

func retryAfterOf(fault error) time.Duration {
	if e, ok := errors.AsType[*SendError](fault); ok && e.Class == NotSent {
		return min(max(e.RetryAfter, 0), maxRetryAfter)
	}
	return 0
}

// faultText is what the store and the log have of a fault. Only a SendError is made
// for people: any other may hold the channel's secrets.
func faultText(fault error) string {
	if fault == nil {
		return ""
	}
	if e, ok := errors.AsType[*SendError](fault); ok {
		return wire.Cut(e.Error(), 500)
	}
	return "the channel did not report whether the alert arrived"
}

// report logs what became of an attempt.
func (c *Courier) report(d store.Delivery, fault error) {
	facts := []any{"id", d.ID, "kind", d.Kind, "channel", d.Channel, "to", d.To, "attempts", d.Attempts}
	if fault == nil {
		c.log.Info("alert delivered", facts...)
		return
	}
	facts = append(facts, "confirmed_parts", confirmed(d), "parts", d.Parts, "err", faultText(fault))
	switch d.State {
	case store.DeliveryDelivered:
		c.log.Warn("alert delivered to only some recipients", facts...)
	case store.DeliveryPending:
		c.log.Warn("alert not sent; will retry", append(facts, "next", d.NextAt.Format(time.RFC3339))...)
	case store.DeliveryReview:
		c.log.Error("alert may have arrived; it needs review and will not be retried", append(facts, "see", "agentmbx relay admin deliveries show "+d.ID)...)
	default:
		c.log.Error("alert delivery failed", append(facts, "see", "agentmbx relay admin deliveries show "+d.ID)...)
	}
}
