package alert

import (
	"context"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// A channel's last message about a problem must be true. So the message that resolves an alert
// never overtakes it, and is discarded if the problem returns before it is sent.

// Resolved returns the message that the problem of an earlier alert has ended. It follows that
// alert's rule, and lets the next alert of that kind and subject skip the rule's Repeat.
func Resolved(kind, subject, text string, at time.Time) store.Alert {
	return store.Alert{At: at, Kind: KindResolved, Subject: strings.TrimSpace(kind + " " + subject), Text: text}
}

// Topic returns the kind and subject of the alert that a message from [Resolved] refers to.
// For any other alert, it returns its arguments.
func Topic(kind, subject string) (string, string) {
	if kind == KindResolved {
		kind, subject, _ = strings.Cut(subject, " ")
	}
	return kind, subject
}

// lastCounterpart returns the channel's newest delivery that resolves an alert of the given kind
// and subject or, for KindResolved, the newest that it resolves. It is zero if there is none.
func lastCounterpart(r store.Reader, ch Channel, kind, subject string) (store.Delivery, error) {
	if kind == KindResolved {
		kind, subject = Topic(kind, subject)
		return lastDelivery(r, ch, kind, subject)
	}
	return lastDelivery(r, ch, KindResolved, Resolved(kind, subject, "", time.Time{}).Subject)
}

// endEpisode updates the counterpart of a new delivery, if that is still pending. An alert no
// longer waits for its rule's Repeat, and a resolution is discarded.
func (s Settings) endEpisode(tx store.Tx, counterpart store.Delivery, now time.Time) error {
	switch {
	case counterpart.State != store.DeliveryPending:
		return nil
	case counterpart.Kind == KindResolved:
		return tx.PutDelivery(outdated(counterpart, now))
	case awaitsFirstAttempt(counterpart):
		counterpart.NextAt = s.afterQuiet(counterpart, now)
		return tx.PutDelivery(counterpart)
	}
	return nil
}

func outdated(d store.Delivery, now time.Time) store.Delivery {
	d.State, d.NextAt, d.EndedAt, d.Error = store.DeliveryDiscarded, time.Time{}, now, "the problem returned before this was sent"
	return d
}

// deferDelivery returns d postponed or discarded, and true, if it may not be sent now.
func (dp *Dispatcher) deferDelivery(ctx context.Context, ch Channel, d store.Delivery, now time.Time) (_ store.Delivery, deferred bool, err error) {
	if at := dp.settings.Load().afterQuiet(d, now); at.After(now) {
		d.NextAt = at
		return d, true, nil
	}
	if d.Kind != KindResolved || d.Asked {
		return d, false, nil
	}
	alert, err := store.View(ctx, dp.options.Store, func(r store.Reader) (store.Delivery, error) { return lastCounterpart(r, ch, d.Kind, d.Subject) })
	switch {
	case err != nil:
		return d, false, err
	case alert.CreatedAt.After(d.CreatedAt):
		return outdated(d, now), true, nil
	case alert.State == store.DeliveryPending:
		d.NextAt = alert.NextAt.Add(time.Millisecond)
		return d, true, nil
	}
	return d, false, nil
}
