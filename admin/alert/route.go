package alert

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

const (
	// alertPageSize limits the alerts routed in one transaction, which blocks other writers.
	alertPageSize = 200
	// maxAlertPages limits the pages routed at once, so that a flood of alerts does not
	// delay sending.
	maxAlertPages = 50
	// maxPending is the number of pending deliveries from which alerts of one kind are
	// grouped regardless of subject.
	maxPending = 10_000
	// maxLines limits the alerts that a grouped delivery quotes.
	maxLines = 10
)

// routeAlerts replaces alerts with deliveries, and drops those that match no rule. Each
// page is one transaction, so a crash neither loses nor duplicates an alert.
func (dp *Dispatcher) routeAlerts(ctx context.Context, timeUp func() bool) (alerts int, err error) {
	for range maxAlertPages {
		n, err := store.Update(ctx, dp.options.Store, dp.routePage)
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

func (dp *Dispatcher) routePage(tx store.Tx) (int, error) {
	alerts, err := tx.Alerts(alertPageSize)
	if err != nil || len(alerts) == 0 {
		return 0, err
	}
	return len(alerts), dp.convertAlerts(tx, alerts, dp.now())
}

// convertAlerts creates the deliveries for alerts and deletes the alerts.
func (dp *Dispatcher) convertAlerts(tx store.Tx, alerts []store.Alert, now time.Time) error {
	ids := make([]int64, len(alerts))
	for i, a := range alerts {
		ids[i] = a.ID
	}
	s := dp.settings.Load()
	for _, group := range groupAlerts(alerts) {
		for _, ch := range s.Channels {
			if err := s.assignAlerts(tx, ch, group, now); err != nil {
				return err
			}
		}
	}
	return tx.DropAlerts(ids)
}

// groupAlerts groups alerts by kind and subject, in order of first appearance. A resolution
// ends the group of its alert, so that the two keep their order.
func groupAlerts(alerts []store.Alert) (groups [][]store.Alert) {
	type topic struct{ kind, subject string }
	at := map[topic]int{}
	for _, a := range alerts {
		var t topic
		t.kind, t.subject = Topic(a.Kind, a.Subject)
		i, ok := at[t]
		if !ok || groups[i][0].Kind != a.Kind {
			i = len(groups)
			at[t], groups = i, append(groups, nil)
		}
		groups[i] = append(groups[i], a)
	}
	return groups
}

// assignAlerts queues alerts of one kind and subject for a channel, if a rule matches. It
// adds them to a delivery that awaits its first attempt, or else creates one.
func (s Settings) assignAlerts(tx store.Tx, ch Channel, alerts []store.Alert, now time.Time) error {
	kind, subject := alerts[0].Kind, alerts[0].Subject
	rule, ok := s.ruleForAlert(kind, subject, ch.Name())
	if !ok {
		return nil
	}
	counterpart, err := lastCounterpart(tx, ch, kind, subject)
	if err != nil {
		return err
	}
	if err := s.endEpisode(tx, counterpart, now); err != nil {
		return err
	}
	last, subject, err := findGroup(tx, ch, kind, subject)
	if err != nil {
		return err
	}
	if awaitsFirstAttempt(last) {
		return tx.PutDelivery(appendAlerts(last, alerts))
	}
	returned := kind != KindResolved && counterpart.CreatedAt.After(last.CreatedAt)
	if returned && last.State == store.DeliveryPending { // the earlier alert is still retried, and is true again
		return nil
	}
	next := now
	if !returned && kind != KindResolved {
		next = nextRepeatTime(last, rule.Repeat, now)
	}
	// Keep CreatedAt increasing even if the clock was set back, so that LastDelivery finds
	// this delivery, and so that it follows its counterpart.
	created := alerts[0].At
	for _, earlier := range []store.Delivery{last, counterpart} {
		if !created.After(earlier.CreatedAt) {
			created = earlier.CreatedAt.Add(time.Millisecond)
		}
	}
	return tx.PutDelivery(appendAlerts(store.Delivery{
		ID: newID(), Channel: ch.Name(), To: ch.To(), Kind: kind, Subject: subject,
		State: store.DeliveryPending, CreatedAt: created, NextAt: rule.Quiet.nextAllowed(next),
	}, alerts))
}

// findGroup returns the subject under which an alert is delivered, and the last delivery with
// that subject. The subject is "" while too many deliveries are pending.
func findGroup(tx store.Tx, ch Channel, kind, subject string) (last store.Delivery, _ string, err error) {
	last, err = lastDelivery(tx, ch, kind, subject)
	if err != nil || awaitsFirstAttempt(last) || subject == "" || kind == KindResolved {
		return last, subject, err
	}
	waiting, err := tx.DeliveryCounts()
	if err != nil || waiting[store.DeliveryPending] < maxPending {
		return last, subject, err
	}
	last, err = lastDelivery(tx, ch, kind, "")
	return last, "", err
}

// lastDelivery returns the channel's newest delivery of a kind and subject, or the zero Delivery.
func lastDelivery(r store.Reader, ch Channel, kind, subject string) (store.Delivery, error) {
	d, err := r.LastDelivery(ch.Name(), kind, subject)
	if errors.Is(err, store.ErrNotFound) {
		return store.Delivery{}, nil
	}
	return d, err
}

// awaitsFirstAttempt reports whether d is pending and has never been tried. Only then may
// its text change, because otherwise parts of it may have arrived.
func awaitsFirstAttempt(d store.Delivery) bool {
	return d.State == store.DeliveryPending && d.Parts == 0 && !d.Asked
}

// nextRepeatTime returns when a new alert may be sent, given the previous delivery d of its
// kind and subject. If d failed without reaching any recipient, the wait is at most
// maxBackoff.
func nextRepeatTime(d store.Delivery, repeat time.Duration, now time.Time) time.Time {
	at := d.StartedAt
	switch {
	case d.State == store.DeliveryPending && at.IsZero(): // the operator requested a resend
		at = now
	case d.State == store.DeliveryFailed && d.Confirmed == 0:
		repeat = min(repeat, maxBackoff)
	}
	if next := at.Add(repeat); next.After(now) && !at.After(now) { // at is in the future if the clock was set back
		return next
	}
	return now
}

// appendAlerts returns d with alerts added to its text. To keep the text short, it quotes
// at most maxLines alerts: the first ones and the last. A single alert gets a timestamp
// only if it is sent late.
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
		lines = strings.Split(d.Text, "\n")[1:] // skip the line with the count
	}
	for _, a := range alerts {
		lines = append(lines[:min(len(lines), maxLines-1)], alertLine(a.At, a.Text))
	}
	d.Alerts += int64(len(alerts))
	count := fmt.Sprintf("%s since %s UTC", display.Plural(d.Alerts, "alert"), d.CreatedAt.Format(minuteLayout))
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

// withRelayNote returns the text of an alert with a last line that names its relay, if it has a
// command for the operator. A relay knows neither where that is pasted nor the contexts there.
func (dp *Dispatcher) withRelayNote(text string) string {
	if dp.options.Relay == "" || !strings.Contains(text, "agentmbx relay ") {
		return text
	}
	return text + "\nThis alert is for " + oneLine(dp.options.Relay) + "; to run its commands on another machine, add that relay's --context."
}
