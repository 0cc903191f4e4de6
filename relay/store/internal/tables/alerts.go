package tables

import (
	"math"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// AlertColumns are the columns that AlertOf reads.
const AlertColumns = "id, at, kind, subject, text"

// AlertOf converts a row of AlertColumns.
func AlertOf(row Row) store.Alert {
	return store.Alert{ID: row.Int(0), At: row.Time(1), Kind: row.Text(2), Subject: row.Text(3), Text: row.Text(4)}
}

func (r Reader) Alerts(limit int) ([]store.Alert, error) {
	return r.Conn.Collect(AlertOf,
		"SELECT "+AlertColumns+" FROM alerts ORDER BY id LIMIT ?", limit)
}

// DeliveryColumns are the columns that DeliveryOf reads.
const DeliveryColumns = "id, channel, recipient, kind, subject, alerts, state, created_at, next_at, started_at, ended_at, attempts, parts, confirmed, error, mark, asked, text"

// DeliveryOf converts a row of DeliveryColumns.
func DeliveryOf(row Row) store.Delivery {
	return store.Delivery{
		ID: row.Text(0), Channel: row.Text(1), To: row.Text(2), Kind: row.Text(3), Subject: row.Text(4), Alerts: row.Int(5), State: row.Text(6),
		CreatedAt: row.Time(7), NextAt: row.Time(8), StartedAt: row.Time(9), EndedAt: row.Time(10),
		Attempts: int(row.Int(11)), Parts: int(row.Int(12)), Confirmed: uint64(row.Int(13)), Error: row.Text(14), Mark: row.Text(15), Asked: row.Int(16) != 0, Text: row.Text(17),
	}
}

func (r Reader) Delivery(id string) (store.Delivery, error) {
	return r.Conn.findOne(DeliveryOf, "SELECT "+DeliveryColumns+" FROM deliveries WHERE id = ?", id)
}

func (r Reader) DueDeliveries(channel string, at time.Time, limit int) ([]store.Delivery, error) {
	return r.Conn.Collect(DeliveryOf,
		"SELECT "+DeliveryColumns+" FROM deliveries WHERE channel = ? AND next_at <= ? ORDER BY next_at, id LIMIT ?", channel, at, limit)
}

func (r Reader) AskedDeliveries(channel string, after, at time.Time, limit int) ([]store.Delivery, error) {
	return r.Conn.Collect(DeliveryOf, "SELECT "+DeliveryColumns+
		" FROM deliveries WHERE channel = ? AND next_at > ? AND next_at <= ? AND asked = 1 AND attempts = 0 ORDER BY next_at, id LIMIT ?", channel, after.UnixMilli(), at, limit)
}

func (r Reader) NextDelivery() (at time.Time, err error) {
	_, err = r.Conn.One(func(row Row) { at = row.Time(0) }, "SELECT next_at FROM deliveries WHERE next_at IS NOT NULL ORDER BY next_at LIMIT 1")
	return at, err
}

func (r Reader) LastDelivery(channel, kind, subject string) (store.Delivery, error) {
	return r.Conn.findOne(DeliveryOf, "SELECT "+DeliveryColumns+
		" FROM deliveries WHERE channel = ? AND kind = ? AND subject = ? ORDER BY created_at DESC, id DESC LIMIT 1", channel, kind, subject)
}

func (r Reader) Deliveries(state string, after *store.Delivery, each func(store.Delivery) bool) error {
	const tail = " ORDER BY created_at DESC, id DESC"
	head, args := "SELECT "+DeliveryColumns+" FROM deliveries WHERE ", []any{}
	if state != "" {
		head, args = head+"state = ? AND ", append(args, state)
	}
	yield := func(row Row) bool { return each(DeliveryOf(row)) }
	if after == nil {
		return r.scanRanges(yield, indexRange{head + "created_at < ?" + tail, append(args, int64(math.MaxInt64))})
	}
	args = slices.Clip(args) // both ranges append to it
	return r.scanRanges(yield,
		indexRange{head + "created_at = ? AND id < ? ORDER BY id DESC", append(args, after.CreatedAt, after.ID)},
		indexRange{head + "created_at < ?" + tail, append(args, after.CreatedAt)})
}

func (r Reader) WaitingDelivery() (store.Delivery, error) {
	return r.Conn.findOne(DeliveryOf,
		"SELECT "+DeliveryColumns+" FROM deliveries INDEXED BY deliveries_waiting WHERE state IN ('failed', 'needs-review') ORDER BY ended_at, id LIMIT 1")
}

// deliveryTotalName returns the name of the total that counts the deliveries in a state.
func deliveryTotalName(state string) string { return state + " deliveries" }

func (r Reader) DeliveryCounts() (map[string]int64, error) {
	return countByState(store.DeliveryStates, deliveryTotalName, r.readTotal)
}

func (t *Tx) DeliveryCounts() (map[string]int64, error) {
	return countByState(store.DeliveryStates, deliveryTotalName, t.readTotal)
}

// countByState reads the total of each state, whose name totalName returns.
func countByState(states []string, totalName func(state string) string, read func(name string) (int64, error)) (counts map[string]int64, err error) {
	counts = map[string]int64{}
	for _, state := range states {
		if counts[state], err = read(totalName(state)); err != nil {
			return nil, err
		}
	}
	return counts, nil
}

func (t *Tx) AddAlert(a store.Alert) error {
	return t.Erasing(func() error {
		return t.Conn.Run("INSERT INTO alerts (at, kind, subject, text) VALUES (?, ?, ?, ?)", a.At, a.Kind, a.Subject, a.Text)
	})
}

func (t *Tx) DropAlerts(ids []int64) error {
	return t.Erasing(func() error {
		for _, id := range ids {
			if err := t.Conn.Send("DELETE FROM alerts WHERE id = ?", id); err != nil {
				return err
			}
		}
		return nil
	})
}

var upsertDelivery = upsert("deliveries", "id", DeliveryColumns)

func (t *Tx) PutDelivery(d store.Delivery) error {
	was := ""
	if _, err := t.Conn.One(func(row Row) { was = row.Text(0) }, "SELECT state FROM deliveries WHERE id = ?", d.ID); err != nil {
		return err
	}
	if err := t.Erasing(func() error {
		return t.Conn.Run(upsertDelivery,
			d.ID, d.Channel, d.To, d.Kind, d.Subject, d.Alerts, d.State, d.CreatedAt, d.NextAt, d.StartedAt, d.EndedAt,
			d.Attempts, d.Parts, int64(d.Confirmed), d.Error, d.Mark, d.Asked, d.Text)
	}); err != nil || was == d.State {
		return err
	}
	if was != "" {
		if err := t.counters.addTotal(deliveryTotalName(was), -1); err != nil {
			return err
		}
	}
	return t.counters.addTotal(deliveryTotalName(d.State), 1)
}

func (t *Tx) PruneDeliveries(ended time.Time, limit int) (int64, error) {
	return t.DropDeliveries(t.Conn.inSubquery("id", `SELECT id FROM deliveries INDEXED BY deliveries_ended
		WHERE state IN ('delivered', 'discarded') AND ended_at < ? ORDER BY ended_at, id LIMIT ?`), ended, limit)
}

// DropDeliveries deletes the alert deliveries that match a condition.
func (t *Tx) DropDeliveries(where string, args ...any) (dropped int64, err error) {
	err = t.Erasing(func() (err error) {
		dropped, err = t.deleteCounted("deliveries", deliveryTotalName, where, args)
		return err
	})
	return dropped, err
}

// deleteCounted deletes the rows of a table that match a condition, and subtracts them
// from the totals of their states.
func (t *Tx) deleteCounted(table string, totalName func(state string) string, where string, args []any) (deleted int64, err error) {
	byState := map[string]int64{}
	if err := t.Conn.Query(func(r Row) error { deleted++; byState[r.Text(0)]++; return nil }, "DELETE FROM "+table+" WHERE "+where+" RETURNING state", args...); err != nil {
		return 0, err
	}
	for state, n := range byState {
		if err := t.counters.addTotal(totalName(state), -n); err != nil {
			return 0, err
		}
	}
	return deleted, nil
}
