package delivery

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/storetx"
	"github.com/agentmbx/agentmbx/relay/store"
)

const (
	// alertPageSize is how many alerts one transaction takes: nobody else can write
	// meanwhile.
	alertPageSize = 200
	// maxAlertPages is how many pages one pass takes, so that what is sent need not wait
	// for the end of a storm.
	maxAlertPages = 50
	// maxPending is how many deliveries wait before the alerts of one kind are told
	// together, whatever they are about.
	maxPending = 10_000
	// maxLines is how many alerts a delivery of many tells word by word.
	maxLines = 10
)

// routeAlerts makes deliveries of the alerts, or drops them where no rule wants them. Each
// page is one transaction: an alert is either there or was made deliveries of.
func (c *Courier) routeAlerts(ctx context.Context, timeUp func() bool) (alerts int, err error) {
	for range maxAlertPages {
		n, err := storetx.Update(ctx, c.options.Store, c.routePage)
		if err != nil {
			return alerts, fmt.Errorf("route alerts: %w", err)
		}
		alerts += n
		if n < alertPageSize || timeUp() {
			break
		}
	}
	return alerts, nil
}

func (c *Courier) routePage(tx store.Tx) (int, error) {
	alerts, err := tx.Alerts(alertPageSize)
	if err != nil || len(alerts) == 0 {
		return 0, err
	}
	return len(alerts), c.convertAlerts(tx, alerts, c.now())
}

// convertAlerts makes deliveries of alerts in their place.
func (c *Courier) convertAlerts(tx store.Tx, alerts []store.Alert, now time.Time) error {
	ids := make([]int64, len(alerts))
	for i, a := range alerts {
		ids[i] = a.ID
	}
	s := c.settings.Load()
	for _, group := range groupAlerts(alerts) {
		for _, ch := range s.Channels {
			if err := s.assignAlerts(tx, ch, group, now); err != nil {
				return err
			}
		}
	}
	return tx.DropAlerts(ids)
}

// groupAlerts are alerts by kind and subject, in the order of their first ones.
func groupAlerts(alerts []store.Alert) (groups [][]store.Alert) {
	type subject struct{ kind, subject string }
	at := map[subject]int{}
	for _, a := range alerts {
		i, ok := at[subject{a.Kind, a.Subject}]
		if !ok {
			i = len(groups)
			at[subject{a.Kind, a.Subject}], groups = i, append(groups, nil)
		}
		groups[i] = append(groups[i], a)
	}
	return groups
}

// assignAlerts has a channel told of alerts of one kind and subject, if a rule wants it:
// with the delivery that waits already, else with a new one.
func (s Settings) assignAlerts(tx store.Tx, ch Channel, alerts []store.Alert, now time.Time) error {
	kind, subject := alerts[0].Kind, alerts[0].Subject
	rule, ok := s.ruleFor(kind, ch.Name())
	if !ok {
		return nil
	}
	last, err := lastDelivery(tx, ch, kind, subject)
	if err != nil {
		return err
	}
	if !awaitsFirstAttempt(last) && subject != "" {
		waiting, err := tx.DeliveryCounts()
		if err != nil {
			return err
		}
		if waiting[store.DeliveryPending] >= maxPending {
			subject = ""
			if last, err = lastDelivery(tx, ch, kind, ""); err != nil {
				return err
			}
		}
	}
	if awaitsFirstAttempt(last) {
		return tx.PutDelivery(appendAlerts(last, alerts))
	}
	// The last one created has to be the last one made, whatever the clock said.
	created := alerts[0].At
	if !created.After(last.CreatedAt) {
		created = last.CreatedAt.Add(time.Millisecond)
	}
	return tx.PutDelivery(appendAlerts(store.Delivery{
		ID: newID(), Channel: ch.Name(), To: ch.To(), Kind: kind, Subject: subject,
		State: store.DeliveryPending, CreatedAt: created, NextAt: rule.Quiet.nextAllowed(nextRepeatTime(last, rule.Repeat, now)),
	}, alerts))
}

// lastDelivery is the zero Delivery where there was none.
func lastDelivery(r store.Reader, ch Channel, kind, subject string) (store.Delivery, error) {
	d, err := r.LastDelivery(ch.Name(), kind, subject)
	if errors.Is(err, store.ErrNotFound) {
		return store.Delivery{}, nil
	}
	return d, err
}

// awaitsFirstAttempt reports whether a delivery waits for its first attempt. What was tried once
// keeps its text: parts of it may have arrived.
func awaitsFirstAttempt(d store.Delivery) bool {
	return d.State == store.DeliveryPending && d.Parts == 0 && !d.Asked
}

// nextRepeatTime is when people are told of what comes at a time, after a delivery that was
// alike. One that reached nobody keeps the next one back no longer than an attempt does.
func nextRepeatTime(d store.Delivery, repeat time.Duration, now time.Time) time.Time {
	at := d.StartedAt
	switch {
	case d.State == store.DeliveryPending && at.IsZero(): // a person has it sent again
		at = now
	case d.State == store.DeliveryFailed && d.Confirmed == 0:
		repeat = min(repeat, maxBackoff)
	}
	if next := at.Add(repeat); next.After(now) && !at.After(now) { // after now it is when the clock was set back
		return next
	}
	return now
}

// appendAlerts is a delivery that tells of more alerts. Of many it names the first ones and
// the last, so that a storm of them makes no longer text than a dozen. One that comes
// late says when it was.
func appendAlerts(d store.Delivery, alerts []store.Alert) store.Delivery {
	before := d.CreatedAt.Format(minuteLayout) + " UTC: "
	if d.Alerts == 0 && len(alerts) == 1 {
		d.Alerts, d.Text = 1, alerts[0].Text
		if d.NextAt.Sub(d.CreatedAt) >= time.Minute {
			d.Text = before + d.Text
		}
		return d
	}
	var lines []string
	switch d.Alerts {
	case 0:
	case 1:
		lines = []string{alertLine(d.CreatedAt, strings.TrimPrefix(d.Text, before))}
	default:
		lines = strings.Split(d.Text, "\n")[1:] // after the count
	}
	for _, a := range alerts {
		lines = append(lines[:min(len(lines), maxLines-1)], alertLine(a.At, a.Text))
	}
	d.Alerts += int64(len(alerts))
	count := fmt.Sprintf("%d alerts since %s UTC", d.Alerts, d.CreatedAt.Format(minuteLayout))
	if d.Alerts > maxLines {
		count += fmt.Sprintf(", the first %d and the last", maxLines-1)
	}
	d.Text = count + ":\n" + strings.Join(lines, "\n")
	return d
}

const minuteLayout = "2006-01-02 15:04"

func alertLine(at time.Time, text string) string {
	return at.Format(minuteLayout) + " " + oneLine(text)
}
