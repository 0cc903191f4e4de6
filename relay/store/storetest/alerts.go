package storetest

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

var alertTests = []subtest{
	{"alerts are listed oldest first, under ids that grow, until they are dropped", func(h *Harness) {
		texts := func(limit int) []string {
			return column(h.get(func(r store.Reader) ([]store.Alert, error) { return r.Alerts(limit) }), func(a store.Alert) string { return a.Text })
		}
		want(h, "none", texts(9), []string(nil))
		for i, text := range []string{"1", "2", "3", "4"} { // times decrease, so the order must come from the IDs
			h.Write(func(tx store.Tx) error {
				return tx.AddAlert(store.Alert{ID: 77, At: epoch0.Add(-time.Duration(i) * time.Hour), Kind: "kind", Subject: "subject", Text: text})
			})
		}
		want(h, "all", texts(9), []string{"1", "2", "3", "4"})
		want(h, "two", texts(2), []string{"1", "2"})
		want(h, "none asked for", texts(0), []string(nil))
		all := h.get(func(r store.Reader) ([]store.Alert, error) { return r.Alerts(9) })
		want(h, "whole", all[1], store.Alert{ID: all[1].ID, At: epoch0.Add(-time.Hour), Kind: "kind", Subject: "subject", Text: "2"})
		h.Write(func(tx store.Tx) error { return tx.DropAlerts([]int64{all[0].ID, all[3].ID, all[3].ID + 50}) })
		h.Write(func(tx store.Tx) error { return tx.DropAlerts([]int64{all[0].ID}) })
		h.Reopen()
		want(h, "left", texts(9), []string{"2", "3"})
		h.Write(func(tx store.Tx) error { return tx.AddAlert(store.Alert{At: epoch0, Kind: "kind", Text: "5"}) })
		if again := h.get(func(r store.Reader) ([]store.Alert, error) { return r.Alerts(9) }); again[2].ID <= all[3].ID {
			h.Errorf("a new alert has the id %d; want one above %d, which another had", again[2].ID, all[3].ID)
		}
	}},
	{"a delivery is kept as it was put, and replaced whole", func(h *Harness) {
		d := store.Delivery{ID: "01", Channel: "ops", To: "#ops", Kind: "kind", Subject: "subject", Text: "one\ntwo \U0001f4ee", Alerts: 3, State: store.DeliveryPending,
			CreatedAt: epoch0, NextAt: epoch0.Add(time.Minute)}
		for _, step := range []struct {
			name   string
			change func()
		}{
			{"new", func() {}},
			{"on its way", func() {
				d.State, d.NextAt, d.StartedAt, d.Attempts, d.Parts, d.Mark, d.Asked = store.DeliverySending, time.Time{}, epoch0.Add(time.Minute), 1, store.DeliveryParts, "1a2b", true
			}},
			{"a part confirmed", func() { d.Confirmed = 1 }},
			{"the last of all parts, too", func() { d.Confirmed |= 1 << (store.DeliveryParts - 1) }},
			{"in doubt", func() { d.State, d.EndedAt, d.Error = store.DeliveryReview, epoch0.Add(time.Hour), "reset" }},
			{"grown", func() { d.Text = strings.Repeat("long ", 20000) }},
			{"to be sent again", func() {
				d.State, d.NextAt, d.StartedAt, d.EndedAt, d.Attempts, d.Parts, d.Confirmed, d.Error = store.DeliveryPending, epoch0, time.Time{}, time.Time{}, 0, 0, 0, ""
			}},
			{"discarded before it was ever sent", func() { d.State, d.NextAt, d.EndedAt = store.DeliveryDiscarded, time.Time{}, epoch0 }},
		} {
			step.change()
			h.putDeliveries(d)
			want(h, step.name, h.get(func(r store.Reader) (store.Delivery, error) { return r.Delivery("01") }), d)
		}
		h.Reopen()
		want(h, "reopened", h.get(func(r store.Reader) (store.Delivery, error) { return r.Delivery("01") }), d)
		_, err := h.tryGet(func(r store.Reader) (store.Delivery, error) { return r.Delivery("02") })
		wantErr(h, "another", err, store.ErrNotFound)
	}},
	{"what no delivery can be is refused", func(h *Harness) {
		for _, tt := range []struct {
			name   string
			change func(d *store.Delivery)
		}{
			{"no id", func(d *store.Delivery) { d.ID = "" }},
			{"no channel", func(d *store.Delivery) { d.Channel = "" }},
			{"no kind", func(d *store.Delivery) { d.Kind = "" }},
			{"no alert", func(d *store.Delivery) { d.Alerts = 0 }},
			{"no state", func(d *store.Delivery) { d.State = "" }},
			{"a state that there is not", func(d *store.Delivery) { d.State = "lost" }},
			{"pending and never due", func(d *store.Delivery) { d.State, d.EndedAt = store.DeliveryPending, time.Time{} }},
			{"pending and ended", func(d *store.Delivery) { d.State, d.NextAt = store.DeliveryPending, epoch0 }},
			{"ended and due", func(d *store.Delivery) { d.NextAt = epoch0 }},
			{"failed at no time", func(d *store.Delivery) { d.EndedAt = time.Time{} }},
			{"on its way and never started", func(d *store.Delivery) {
				d.State, d.EndedAt, d.StartedAt = store.DeliverySending, time.Time{}, time.Time{}
			}},
			{"in doubt and never started", func(d *store.Delivery) { d.State, d.StartedAt = store.DeliveryReview, time.Time{} }},
			{"too many parts", func(d *store.Delivery) { d.Parts = store.DeliveryParts + 1 }},
			{"a part confirmed that there is not", func(d *store.Delivery) { d.Parts, d.Confirmed = 2, 4 }},
			{"a part confirmed of none", func(d *store.Delivery) { d.Parts, d.Confirmed = 0, 1 }},
		} {
			d := endedDelivery("01", store.DeliveryFailed, 0)
			tt.change(&d)
			h.wantRefused(tt.name, func(tx store.Tx) error { return tx.PutDelivery(d) })
		}
		h.wantCounts("after refusals", map[string]int64{})
	}},
	{"deliveries are due by channel, the first due first", func(h *Harness) {
		h.putDeliveries(pendingDelivery("d", "ops", 3), pendingDelivery("b", "ops", 1), pendingDelivery("a", "ops", 3), pendingDelivery("c", "mail", 2), pendingDelivery("e", "ops", 9), endedDelivery("f", store.DeliveryFailed, 0))
		for _, tt := range []struct {
			channel   string
			at, limit int
			want      string
		}{
			{"ops", 99, 9, "b a d e"}, {"ops", 3, 9, "b a d"}, {"ops", 99, 2, "b a"}, {"ops", 0, 9, ""}, {"ops", 99, 0, ""},
			{"mail", 2, 9, "c"}, {"Mail", 99, 9, ""}, {"", 99, 9, ""},
		} {
			list := h.get(func(r store.Reader) ([]store.Delivery, error) {
				return r.DueDeliveries(tt.channel, minute(tt.at), tt.limit)
			})
			want(h, fmt.Sprintf("%q at %d, up to %d", tt.channel, tt.at, tt.limit), idsOf(list), tt.want)
		}
		next := func() string { return formatTime(h.get(store.Reader.NextDelivery)) }
		want(h, "the first of all", next(), formatTime(minute(1)))
		for _, id := range []string{"b", "c", "a", "d", "e"} {
			h.putDeliveries(endedDelivery(id, store.DeliveryDelivered, 5))
		}
		want(h, "none is pending", next(), "never")
	}},
	{"deliveries that a person wants sent now are found among all others", func(h *Harness) {
		asked := func(id, channel string, at, attempts int) store.Delivery {
			d := pendingDelivery(id, channel, at)
			d.Attempts, d.Asked = attempts, true
			return d
		}
		done := endedDelivery("h", store.DeliveryDelivered, 2)
		done.Attempts, done.Asked = 0, true
		h.putDeliveries(asked("d", "ops", 3, 0), asked("b", "ops", 1, 0), asked("a", "ops", 3, 0), asked("c", "mail", 2, 0), asked("e", "ops", 2, 1), pendingDelivery("f", "ops", 2), done)
		for _, tt := range []struct {
			channel          string
			after, at, limit int
			want             string
		}{
			{"ops", 0, 99, 9, "b a d"}, {"ops", 1, 3, 9, "a d"}, {"ops", 0, 2, 9, "b"}, {"ops", 3, 99, 9, ""}, {"ops", 0, 99, 2, "b a"}, {"mail", 0, 99, 9, "c"}, {"pos", 0, 99, 9, ""},
		} {
			list := h.get(func(r store.Reader) ([]store.Delivery, error) {
				return r.AskedDeliveries(tt.channel, minute(tt.after), minute(tt.at), tt.limit)
			})
			want(h, fmt.Sprintf("%q after %d to %d, up to %d", tt.channel, tt.after, tt.at, tt.limit), idsOf(list), tt.want)
		}
		list := h.get(func(r store.Reader) ([]store.Delivery, error) {
			return r.AskedDeliveries("ops", time.Time{}, minute(1), 9)
		})
		want(h, "after no time", idsOf(list), "b")
	}},
	{"what has waited longest for a person is what ended first, whenever it was made", func(h *Harness) {
		waits := func(what, id string) { h.wantDelivery(what, id, store.Reader.WaitingDelivery) }
		waits("none", "")
		h.putDeliveries(pendingDelivery("a", "ops", 0), endedDelivery("b", store.DeliveryDelivered, 1), endedDelivery("c", store.DeliveryDiscarded, 1))
		waits("none for a person", "")
		for _, step := range []struct {
			id, state   string
			made, ended int
			want        string
		}{
			{"d", store.DeliveryFailed, 5, 20, "d"}, {"e", store.DeliveryReview, 9, 10, "e"}, {"f", store.DeliveryFailed, 1, 15, "e"}, {"g", store.DeliveryReview, 0, 30, "e"},
			{"e", store.DeliveryDelivered, 9, 40, "f"},
		} {
			d := endedDelivery(step.id, step.state, step.ended)
			d.CreatedAt = minute(step.made)
			h.putDeliveries(d)
			waits(step.id+" is "+step.state, step.want)
		}
	}},
	{"the last delivery of a kind and subject is the newest", func(h *Harness) {
		for i, d := range []store.Delivery{{ID: "b", Subject: "s"}, {ID: "a", Subject: "s"}, {ID: "c", Subject: "other"}, {ID: "d"}, {ID: "e", Subject: "s", Kind: "other"}} {
			full := endedDelivery(d.ID, store.DeliveryStates[2+i%4], 9)
			full.Subject, full.CreatedAt = d.Subject, minute(4)
			if d.Kind != "" {
				full.Kind = d.Kind
			}
			h.putDeliveries(full)
		}
		older := pendingDelivery("z", "ops", 9)
		older.Subject, older.CreatedAt = "s", minute(3)
		h.putDeliveries(older)
		for _, tt := range []struct{ channel, kind, subject, want string }{
			{"ops", "kind", "s", "b"}, {"ops", "kind", "other", "c"}, {"ops", "kind", "", "d"}, {"ops", "other", "s", "e"}, {"mail", "kind", "s", ""}, {"ops", "kind", "S", ""},
		} {
			h.wantDelivery(fmt.Sprint(tt), tt.want, func(r store.Reader) (store.Delivery, error) { return r.LastDelivery(tt.channel, tt.kind, tt.subject) })
		}
	}},
	{"deliveries are listed by state, the newest first", func(h *Harness) {
		for i, id := range []string{"a", "b", "c", "d", "e", "f", "g"} {
			d := endedDelivery(id, []string{store.DeliveryFailed, store.DeliveryReview}[i%2], 50)
			d.CreatedAt = minute(i / 3)
			h.putDeliveries(d)
		}
		list := func(page int, state string, after *store.Delivery) (all []store.Delivery) {
			h.Read(func(r store.Reader) error {
				all = nil
				return readAllPages(page, after, func(after *store.Delivery, each func(store.Delivery) bool) error {
					return r.Deliveries(state, after, each)
				}, func(d store.Delivery) { all = append(all, d) })
			})
			return all
		}
		for page := range 9 {
			want(h, fmt.Sprint("all in pages of ", page), idsOf(list(page, "", nil)), "g f e d c b a")
			want(h, fmt.Sprint("failed in pages of ", page), idsOf(list(page, store.DeliveryFailed, nil)), "g e c a")
			want(h, fmt.Sprint("delivered in pages of ", page), idsOf(list(page, store.DeliveryDelivered, nil)), "")
		}
		e := list(0, "", nil)[2]
		h.putDeliveries(endedDelivery("e", store.DeliveryDiscarded, 60)) // as if the operator discarded it while paging
		want(h, "from one that is in another state meanwhile", idsOf(list(1, store.DeliveryFailed, &e)), "c a")
	}},
	{"deliveries that were delivered or discarded are pruned in the order in which they ended", func(h *Harness) {
		h.putDeliveries(endedDelivery("a", store.DeliveryDelivered, 3), endedDelivery("b", store.DeliveryDiscarded, 1), endedDelivery("c", store.DeliveryFailed, 1), endedDelivery("d", store.DeliveryReview, 1),
			endedDelivery("e", store.DeliveryDelivered, 2), endedDelivery("f", store.DeliveryDiscarded, 9), pendingDelivery("g", "ops", 0))
		for _, tt := range []struct {
			name          string
			before, limit int
			pruned        int64
			left          string
		}{
			{"none ended before", 1, 9, 0, "a b c d e f g"},
			{"a limit of none", 99, 0, 0, "a b c d e f g"},
			{"the first two", 9, 2, 2, "a c d f g"},
			{"up to a time", 9, 9, 1, "c d f g"},
			{"the others", 99, 9, 1, "c d g"},
			{"again", 99, 9, 0, "c d g"},
		} {
			pruned := h.apply(func(tx store.Tx) (int64, error) { return tx.PruneDeliveries(minute(tt.before), tt.limit) })
			want(h, tt.name, pruned, tt.pruned)
			left := h.collect(func(r store.Reader, each func(store.Delivery) bool) error { return r.Deliveries("", nil, each) })
			slices.Reverse(left)
			want(h, tt.name+": left", idsOf(left), tt.left)
		}
		h.wantCounts("left", map[string]int64{store.DeliveryFailed: 1, store.DeliveryReview: 1, store.DeliveryPending: 1})
	}},
	{"a closure sees its own alerts and deliveries, and leaves none when it fails", func(h *Harness) {
		h.putDeliveries(endedDelivery("a", store.DeliveryReview, 1))
		h.Write(func(tx store.Tx) error { return tx.AddAlert(store.Alert{At: epoch0, Kind: "kind", Text: "stays"}) })
		for range 2 {
			wantErr(h, "update", h.Update(h.Context(), func(tx store.Tx) error {
				err := errors.Join(tx.PutDelivery(pendingDelivery("b", "ops", 1)), tx.PutDelivery(endedDelivery("a", store.DeliveryDelivered, 2)),
					tx.AddAlert(store.Alert{At: epoch0, Kind: "kind", Text: "goes"}))
				alerts, err2 := tx.Alerts(9)
				counts, err3 := tx.DeliveryCounts()
				next, err4 := tx.NextDelivery()
				want(h, "seen", []any{len(alerts), counts[store.DeliveryPending], counts[store.DeliveryReview], counts[store.DeliveryDelivered], next}, []any{2, 1, 0, 1, minute(1)})
				return errors.Join(errBoom, err, err2, err3, err4, tx.DropAlerts([]int64{alerts[0].ID, alerts[1].ID}))
			}), errBoom)
			h.wantCounts("undone", map[string]int64{store.DeliveryReview: 1})
			list := h.get(func(r store.Reader) ([]store.Alert, error) { return r.Alerts(9) })
			if len(list) != 1 || list[0].Text != "stays" {
				h.Errorf("got %+v; want the alert from before", list)
			}
		}
	}},
}

func minute(n int) time.Time { return epoch0.Add(time.Duration(n) * time.Minute) }

// pendingDelivery returns a delivery that is due at minute at of the suite's clock.
func pendingDelivery(id, channel string, at int) store.Delivery {
	return store.Delivery{ID: id, Channel: channel, To: "to " + channel, Kind: "kind", Text: "text of " + id, Alerts: 1, State: store.DeliveryPending,
		CreatedAt: epoch0, NextAt: minute(at)}
}

func endedDelivery(id, state string, at int) store.Delivery {
	d := pendingDelivery(id, "ops", 0)
	d.State, d.NextAt, d.StartedAt, d.EndedAt, d.Attempts = state, time.Time{}, epoch0, minute(at), 1
	return d
}

func idsOf(list []store.Delivery) string {
	return strings.Join(column(list, func(d store.Delivery) string { return d.ID }), " ")
}

// putDeliveries stores each delivery in a separate transaction.
func (h *Harness) putDeliveries(list ...store.Delivery) {
	h.Helper()
	for _, d := range list {
		h.Write(func(tx store.Tx) error { return tx.PutDelivery(d) })
	}
}

// wantDelivery checks the ID of the delivery that read finds. An empty id requires ErrNotFound.
func (h *Harness) wantDelivery(what, id string, read func(store.Reader) (store.Delivery, error)) {
	h.Helper()
	d, err := h.tryGet(read)
	want(h, what, d.ID, id)
	if id == "" {
		wantErr(h, what, err, store.ErrNotFound)
	} else {
		wantErr(h, what, err, nil)
	}
}

// wantCounts checks the number of deliveries in each state. Omitted states must have none.
func (h *Harness) wantCounts(what string, some map[string]int64) {
	h.Helper()
	all := map[string]int64{}
	for _, state := range store.DeliveryStates {
		all[state] = some[state]
	}
	want(h, what, h.get(store.Reader.DeliveryCounts), all)
}
