package sqlite

import (
	"errors"
	"math"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

const alertColumns = "id, at, kind, subject, text"

func alertOf(row row) store.Alert {
	return store.Alert{ID: row.int(0), At: row.time(1), Kind: row.text(2), Subject: row.text(3), Text: row.text(4)}
}

func (r reader) Alerts(limit int) (list []store.Alert, err error) {
	err = r.c.query(func(row row) error { list = append(list, alertOf(row)); return nil },
		"SELECT "+alertColumns+" FROM alerts ORDER BY id LIMIT ?", limit)
	return list, err
}

const deliveryColumns = "id, channel, recipient, kind, subject, alerts, state, created_at, next_at, started_at, ended_at, attempts, parts, confirmed, error, mark, asked, text"

func deliveryOf(row row) store.Delivery {
	return store.Delivery{
		ID: row.text(0), Channel: row.text(1), To: row.text(2), Kind: row.text(3), Subject: row.text(4), Alerts: row.int(5), State: row.text(6),
		CreatedAt: row.time(7), NextAt: row.time(8), StartedAt: row.time(9), EndedAt: row.time(10),
		Attempts: int(row.int(11)), Parts: int(row.int(12)), Confirmed: uint64(row.int(13)), Error: row.text(14), Mark: row.text(15), Asked: row.int(16) != 0, Text: row.text(17),
	}
}

func (r reader) Delivery(id string) (d store.Delivery, err error) {
	ok, err := r.c.one(func(row row) { d = deliveryOf(row) }, "SELECT "+deliveryColumns+" FROM deliveries WHERE id = ?", id)
	return d, found(ok, err)
}

func (r reader) DueDeliveries(channel string, at time.Time, limit int) (list []store.Delivery, err error) {
	err = r.c.query(func(row row) error { list = append(list, deliveryOf(row)); return nil },
		"SELECT "+deliveryColumns+" FROM deliveries WHERE channel = ? AND next_at <= ? ORDER BY next_at, id LIMIT ?", channel, at, limit)
	return list, err
}

func (r reader) AskedDeliveries(channel string, after, at time.Time, limit int) (list []store.Delivery, err error) {
	err = r.c.query(func(row row) error { list = append(list, deliveryOf(row)); return nil }, "SELECT "+deliveryColumns+
		" FROM deliveries WHERE channel = ? AND next_at > ? AND next_at <= ? AND asked = 1 AND attempts = 0 ORDER BY next_at, id LIMIT ?", channel, after.UnixMilli(), at, limit)
	return list, err
}

func (r reader) NextDelivery() (at time.Time, err error) {
	_, err = r.c.one(func(row row) { at = row.time(0) }, "SELECT next_at FROM deliveries WHERE next_at IS NOT NULL ORDER BY next_at LIMIT 1")
	return at, err
}

func (r reader) LastDelivery(channel, kind, subject string) (d store.Delivery, err error) {
	ok, err := r.c.one(func(row row) { d = deliveryOf(row) }, "SELECT "+deliveryColumns+
		" FROM deliveries WHERE channel = ? AND kind = ? AND subject = ? ORDER BY created_at DESC, id DESC LIMIT 1", channel, kind, subject)
	return d, found(ok, err)
}

func (r reader) Deliveries(state string, after *store.Delivery, each func(store.Delivery) bool) error {
	const tail = " ORDER BY created_at DESC, id DESC"
	head, args := "SELECT "+deliveryColumns+" FROM deliveries WHERE ", []any{}
	if state != "" {
		head, args = head+"state = ? AND ", append(args, state)
	}
	give := func(row row) bool { return each(deliveryOf(row)) }
	if after == nil {
		return r.list(give, span{head + "created_at < ?" + tail, append(args, int64(math.MaxInt64))})
	}
	args = slices.Clip(args) // both spans go on from it
	return r.list(give,
		span{head + "created_at = ? AND id < ? ORDER BY id DESC", append(args, after.CreatedAt, after.ID)},
		span{head + "created_at < ?" + tail, append(args, after.CreatedAt)})
}

func (r reader) WaitingDelivery() (d store.Delivery, err error) {
	ok, err := r.c.one(func(row row) { d = deliveryOf(row) },
		"SELECT "+deliveryColumns+" FROM deliveries INDEXED BY deliveries_waiting WHERE state IN ('failed', 'needs-review') ORDER BY ended_at, id LIMIT 1")
	return d, found(ok, err)
}

// totalOf is the name of the total that counts the deliveries in a state.
func totalOf(state string) string { return state + " deliveries" }

func (r reader) DeliveryCounts() (map[string]int64, error) {
	counts := map[string]int64{}
	for _, state := range store.DeliveryStates {
		if _, err := r.c.one(func(row row) { counts[state] = row.int(0) }, "SELECT value FROM totals WHERE name = ?", totalOf(state)); err != nil {
			return nil, err
		}
	}
	return counts, nil
}

func (t *tx) DeliveryCounts() (map[string]int64, error) {
	counts := map[string]int64{}
	for _, state := range store.DeliveryStates {
		n, err := t.counters.total(totalOf(state))
		if err != nil {
			return nil, err
		}
		counts[state] = n.now
	}
	return counts, nil
}

func (t *tx) AddAlert(a store.Alert) error {
	return t.leaveNothing(func() error {
		_, err := t.c.exec("INSERT INTO alerts (at, kind, subject, text) VALUES (?, ?, ?, ?)", a.At, a.Kind, a.Subject, a.Text)
		return err
	})
}

func (t *tx) DropAlerts(ids []int64) error {
	return t.leaveNothing(func() error {
		for _, id := range ids {
			if _, err := t.c.exec("DELETE FROM alerts WHERE id = ?", id); err != nil {
				return err
			}
		}
		return nil
	})
}

func (t *tx) PutDelivery(d store.Delivery) error {
	was := ""
	if _, err := t.c.one(func(row row) { was = row.text(0) }, "SELECT state FROM deliveries WHERE id = ?", d.ID); err != nil {
		return err
	}
	if err := t.leaveNothing(func() error {
		_, err := t.c.exec("INSERT INTO deliveries ("+deliveryColumns+`) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)
			ON CONFLICT (id) DO UPDATE SET channel = excluded.channel, recipient = excluded.recipient, kind = excluded.kind, subject = excluded.subject,
			alerts = excluded.alerts, state = excluded.state, created_at = excluded.created_at, next_at = excluded.next_at,
			started_at = excluded.started_at, ended_at = excluded.ended_at, attempts = excluded.attempts, parts = excluded.parts,
			confirmed = excluded.confirmed, error = excluded.error, mark = excluded.mark, asked = excluded.asked, text = excluded.text`,
			d.ID, d.Channel, d.To, d.Kind, d.Subject, d.Alerts, d.State, d.CreatedAt, d.NextAt, d.StartedAt, d.EndedAt,
			d.Attempts, d.Parts, int64(d.Confirmed), d.Error, d.Mark, d.Asked, d.Text)
		return err
	}); err != nil || was == d.State {
		return err
	}
	if was != "" {
		if err := t.counters.addTotal(totalOf(was), -1); err != nil {
			return err
		}
	}
	return t.counters.addTotal(totalOf(d.State), 1)
}

func (t *tx) PruneDeliveries(ended time.Time, limit int) (int64, error) {
	return t.dropDeliveries(`id IN (SELECT id FROM deliveries INDEXED BY deliveries_ended
		WHERE state IN ('delivered', 'discarded') AND ended_at < ? ORDER BY ended_at, id LIMIT ?)`, ended, limit)
}

// dropDeliveries removes those that a condition holds of.
func (t *tx) dropDeliveries(where string, args ...any) (dropped int64, err error) {
	gone := map[string]int64{} // by state
	if err := t.leaveNothing(func() error {
		return t.c.query(func(r row) error { dropped++; gone[r.text(0)]++; return nil }, "DELETE FROM deliveries WHERE "+where+" RETURNING state", args...)
	}); err != nil {
		return 0, err
	}
	for state, n := range gone {
		if err := t.counters.addTotal(totalOf(state), -n); err != nil {
			return 0, err
		}
	}
	return dropped, nil
}

// leaveNothing runs fn, whose statements are on alerts and deliveries: what they
// delete is written over, and so is each page that they give back. Scraps of what
// SQLite moved may stay in pages that are still the tables' own; see leaveOut. For
// other tables it would cost every ack the writing of pages that are free then.
func (t *tx) leaveNothing(fn func() error) error {
	err := t.c.secureDelete("on")
	if err == nil {
		err = fn()
	}
	return errors.Join(err, t.c.secureDelete("off"))
}

// secureDelete switches the pragma, which SQLite does as soon as the statement is
// prepared. It is switched off after a failure, too, when exec would do nothing.
func (c *conn) secureDelete(state string) error {
	query := "PRAGMA secure_delete = " + state
	if c.fault != nil {
		if err := c.fault(query, false); err != nil {
			return c.fail(err)
		}
	}
	s, err := c.c.Prepare(query)
	if err == nil {
		err = s.Close()
	}
	if err == nil && c.fault != nil {
		err = c.fault(query, true)
	}
	return c.fail(err)
}
