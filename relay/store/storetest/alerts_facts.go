package storetest

import (
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
)

// writeAlerts writes the deliveries to the scope's channels, and the alerts whose subject
// is one of those channels.
func (f *factWriter) writeAlerts(sc Scope) {
	alerts, err := f.r.Alerts(1000)
	last := int64(0)
	for _, a := range alerts {
		if slices.Contains(sc.Channels, a.Subject) {
			f.writeLine(nil, "alert %s %q %q %q, in order %v", formatTime(a.At), a.Kind, a.Subject, a.Text, a.ID > last)
		}
		last = a.ID
	}
	f.errs = append(f.errs, err)
	for _, c := range sc.Channels {
		due, err := f.r.DueDeliveries(c, epoch0.AddDate(1, 0, 0), 1000)
		for _, d := range due {
			f.writeLine(nil, "due: %s", formatDelivery(d))
		}
		asked, err2 := f.r.AskedDeliveries(c, epoch0, epoch0.AddDate(1, 0, 0), 1000)
		f.writeLine(nil, "asked for: %s", idsOf(asked))
		f.errs = append(f.errs, err, err2)
		alike, err := f.r.LastDelivery(c, "kind", c)
		f.writeLine(err, "the last one to %q is %s", c, formatDelivery(alike))
	}
	for _, state := range append([]string{""}, store.DeliveryStates...) {
		list := func(after *store.Delivery, each func(store.Delivery) bool) error {
			return f.r.Deliveries(state, after, each)
		}
		f.errs = append(f.errs, readAllPages(sc.Page, nil, list, func(d store.Delivery) {
			if slices.Contains(sc.Channels, d.Channel) {
				one, err := f.r.Delivery(d.ID)
				f.writeLine(err, "delivery in %q: %s, alone the same %v", state, formatDelivery(d), one == d)
			}
		}))
	}
	if sc.Global {
		next, err := f.r.NextDelivery()
		f.writeLine(err, "the next delivery is due %s", formatTime(next))
		waits, err := f.r.WaitingDelivery()
		f.writeLine(err, "%q has waited longest for a person", waits.ID)
		counts, err := f.r.DeliveryCounts()
		f.writeLine(err, "deliveries %v", counts)
	}
}

func formatDelivery(d store.Delivery) string {
	return fmt.Sprintf("%s to %s (%s): %q of %q, %d alerts, %s, created %s, next %s, started %s, ended %s, attempts %d, parts %d, confirmed %x, error %q, mark %q, asked %v, text %q",
		d.ID, d.Channel, d.To, d.Kind, d.Subject, d.Alerts, d.State, formatTime(d.CreatedAt), formatTime(d.NextAt), formatTime(d.StartedAt), formatTime(d.EndedAt),
		d.Attempts, d.Parts, d.Confirmed, d.Error, d.Mark, d.Asked, d.Text)
}
