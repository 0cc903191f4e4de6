package storetest

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

func (m *model) Alerts(limit int) ([]store.Alert, error) {
	return slices.Clone(m.alerts[:min(limit, len(m.alerts))]), nil
}

func (m *model) AddAlert(a store.Alert) error {
	m.lastAlert++
	a.ID = m.lastAlert
	m.alerts = append(m.alerts, a)
	return nil
}

func (m *model) DropAlerts(ids []int64) error {
	m.alerts = slices.DeleteFunc(m.alerts, func(a store.Alert) bool { return slices.Contains(ids, a.ID) })
	return nil
}

// deliveriesBy returns the deliveries that match the filter of, sorted by at and then by ID.
func (m *model) deliveriesBy(of func(store.Delivery) bool, at func(store.Delivery) time.Time) []store.Delivery {
	list := filterRows(maps.Values(m.deliveries), of)
	slices.SortFunc(list, func(a, b store.Delivery) int { return cmp.Or(at(a).Compare(at(b)), strings.Compare(a.ID, b.ID)) })
	return list
}

func nextAt(d store.Delivery) time.Time    { return d.NextAt }
func createdAt(d store.Delivery) time.Time { return d.CreatedAt }
func endedAt(d store.Delivery) time.Time   { return d.EndedAt }

func (m *model) Delivery(id string) (store.Delivery, error) { return lookUp(m.deliveries, id) }

func (m *model) DueDeliveries(channel string, at time.Time, limit int) ([]store.Delivery, error) {
	list := m.deliveriesBy(func(d store.Delivery) bool {
		return d.Channel == channel && d.State == store.DeliveryPending && !d.NextAt.After(at)
	}, nextAt)
	return list[:min(limit, len(list))], nil
}

func (m *model) AskedDeliveries(channel string, after, at time.Time, limit int) ([]store.Delivery, error) {
	list := m.deliveriesBy(func(d store.Delivery) bool {
		return d.Channel == channel && d.State == store.DeliveryPending && d.NextAt.After(after) && !d.NextAt.After(at) && d.Asked && d.Attempts == 0
	}, nextAt)
	return list[:min(limit, len(list))], nil
}

func (m *model) NextDelivery() (time.Time, error) {
	for _, d := range m.deliveriesBy(func(d store.Delivery) bool { return d.State == store.DeliveryPending }, nextAt) {
		return d.NextAt, nil
	}
	return time.Time{}, nil
}

func (m *model) LastDelivery(channel, kind, subject string) (store.Delivery, error) {
	for _, d := range slices.Backward(m.deliveriesBy(func(d store.Delivery) bool {
		return d.Channel == channel && d.Kind == kind && d.Subject == subject
	}, createdAt)) {
		return d, nil
	}
	return store.Delivery{}, store.ErrNotFound
}

func (m *model) Deliveries(state string, after *store.Delivery, each func(store.Delivery) bool) error {
	return listAfter(m.deliveriesBy(func(d store.Delivery) bool { return state == "" || d.State == state }, createdAt),
		func(a, b store.Delivery) int {
			return cmp.Or(b.CreatedAt.Compare(a.CreatedAt), strings.Compare(b.ID, a.ID))
		}, after, each)
}

func (m *model) WaitingDelivery() (store.Delivery, error) {
	for _, d := range m.deliveriesBy(func(d store.Delivery) bool { return d.State == store.DeliveryFailed || d.State == store.DeliveryReview }, endedAt) {
		return d, nil
	}
	return store.Delivery{}, store.ErrNotFound
}

func (m *model) DeliveryCounts() (map[string]int64, error) {
	counts := map[string]int64{}
	for _, state := range store.DeliveryStates {
		counts[state] = 0
	}
	for _, d := range m.deliveries {
		counts[d.State]++
	}
	return counts, nil
}

func (m *model) PutDelivery(d store.Delivery) error {
	ended := d.State != store.DeliveryPending && d.State != store.DeliverySending
	started := d.State == store.DeliverySending || d.State == store.DeliveryReview
	switch {
	case d.ID == "" || d.Channel == "" || d.Kind == "" || d.Alerts < 1 || !slices.Contains(store.DeliveryStates, d.State),
		d.NextAt.IsZero() == (d.State == store.DeliveryPending), d.EndedAt.IsZero() == ended,
		started && d.StartedAt.IsZero(),
		d.Attempts < 0 || d.Parts < 0 || d.Parts > store.DeliveryParts || d.Confirmed>>d.Parts != 0:
		return errors.New("no such delivery can be")
	}
	m.deliveries[d.ID] = d
	return nil
}

func (m *model) PruneDeliveries(ended time.Time, limit int) (int64, error) {
	list := m.deliveriesBy(func(d store.Delivery) bool {
		settled := d.State == store.DeliveryDelivered || d.State == store.DeliveryDiscarded
		return settled && d.EndedAt.Before(ended)
	}, endedAt)
	list = list[:min(limit, len(list))]
	for _, d := range list {
		delete(m.deliveries, d.ID)
	}
	return int64(len(list)), nil
}

// alertStep returns a random operation on alerts or deliveries.
func (w *generator) alertStep(now time.Time) step {
	channel, n := w.pick(w.scope.Channels), w.rnd.IntN(4)
	switch w.rnd.IntN(7) {
	case 0, 1:
		return step{"alert", func(tx store.Tx) (string, error) {
			return "", tx.AddAlert(store.Alert{At: now, Kind: "kind", Subject: channel, Text: strings.Repeat("alert ", 1+n*n*n*20)})
		}}
	case 2:
		return step{"drop alerts", func(tx store.Tx) (string, error) {
			list, err := tx.Alerts(n)
			ids := column(list, func(a store.Alert) int64 { return a.ID })
			return fmt.Sprint(len(ids)), errors.Join(err, tx.DropAlerts(ids))
		}}
	case 3:
		before := now.Add(-time.Duration(w.rnd.IntN(60)) * time.Second)
		return step{"prune deliveries", func(tx store.Tx) (string, error) {
			pruned, err := tx.PruneDeliveries(before, n)
			counts, err2 := tx.DeliveryCounts()
			return fmt.Sprint(pruned, counts), errors.Join(err, err2)
		}}
	}
	d := endedDelivery(fmt.Sprint("delivery-", w.rnd.IntN(12)), w.pick(store.DeliveryStates), 0)
	d.Channel, d.Subject, d.CreatedAt, d.StartedAt, d.EndedAt = channel, channel, now, now, now
	d.Asked = n%2 == 1
	d.Text, d.Parts, d.Confirmed = strings.Repeat("delivery ", 1+n*n*n*40), n, 1<<n-1
	switch d.State {
	case store.DeliveryPending:
		d.NextAt, d.EndedAt, d.Attempts = now.Add(time.Duration(n)*time.Minute), time.Time{}, w.rnd.IntN(2)
	case store.DeliverySending:
		d.EndedAt = time.Time{}
	}
	return step{d.ID + " is " + d.State, func(tx store.Tx) (string, error) { return "", tx.PutDelivery(d) }}
}
