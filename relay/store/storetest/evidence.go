package storetest

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// newEvent returns an event without an EventID, like those that the relay writes.
func newEvent(about string, at time.Time) store.Evidence {
	payload := fmt.Sprintf(`{"about":%q}`, about)
	return store.Evidence{Org: [16]byte{1}, Aggregate: about, Type: "type", ResourceID: "host", At: at, Digest: sha256.Sum256([]byte(payload)), Payload: payload}
}

// withEventID returns e with an explicit EventID and availability time.
func withEventID(e store.Evidence, id byte, available time.Time) store.Evidence {
	e.EventID, e.AvailableAt = [16]byte{0: 0xff, 15: id}, available
	e.AggregateSeq, e.Class, e.Resource, e.ResourceVersion = 7, "redacted", "session", 3
	return e
}

// withState returns e after a transition to state at the given time.
func withState(e store.Evidence, state string, at time.Time) store.Evidence {
	e.State, e.ClaimedAt, e.DeliveredAt = state, at, time.Time{}
	e.Attempts++
	switch state {
	case store.EvidenceDelivered:
		e.DeliveredAt = at
	case store.EvidenceFailed, store.EvidencePending:
		e.AvailableAt = at.Add(time.Minute)
		e.Reason = "away"
	}
	return e
}

// addEvents adds each event in a separate transaction.
func (h *Harness) addEvents(list ...store.Evidence) {
	h.Helper()
	for _, e := range list {
		h.Write(func(tx store.Tx) error { return tx.AddEvidence(e) })
	}
}

// dueEvents returns the aggregates of the events that are due at the given minute.
func (h *Harness) dueEvents(at, limit int) string {
	h.Helper()
	return eventSubjects(h.get(func(r store.Reader) ([]store.Evidence, error) { return r.DueEvidence(minute(at), limit) }))
}

func eventSubjects(list []store.Evidence) string {
	return strings.Join(column(list, func(e store.Evidence) string { return e.Aggregate }), " ")
}

// moveEvent moves the event whose Aggregate is about to a new state at the given minute.
func (h *Harness) moveEvent(about, state string, at int) {
	h.Helper()
	h.Write(func(tx store.Tx) error {
		due, err := tx.DueEvidence(minute(1000), 1000)
		stale, err2 := tx.StaleEvidence(minute(1000), 1000)
		poison, err3 := tx.PoisonEvidence(0, 1000)
		for _, e := range append(append(due, stale...), poison...) {
			if e.Aggregate == about {
				return tx.MoveEvidence(withState(e, state, minute(at)))
			}
		}
		return errors.Join(errors.New("there is no event about "+about), err, err2, err3)
	})
}

func (h *Harness) wantEvents(what string, some map[string]int64) {
	h.Helper()
	all := map[string]int64{}
	for _, state := range store.EvidenceStates {
		all[state] = some[state]
	}
	want(h, what, h.get(store.Reader.EvidenceCounts).ByState, all)
}

var evidenceTests = []subtest{
	{"an event is kept as it was added, with what the store gives it", func(h *Harness) {
		plain, other := newEvent("a", minute(1)), newEvent("b", minute(2))
		other.Aggregate, other.ResourceID, other.Payload = "host", "host", `{"é":"😀"}`
		full := withEventID(newEvent("c", minute(0)), 1, minute(3))
		h.addEvents(plain, other, full)
		h.Reopen()
		list := h.get(func(r store.Reader) ([]store.Evidence, error) { return r.DueEvidence(minute(3), 9) })
		if len(list) != 3 || list[0].EventID == list[1].EventID || list[0].EventID[6]>>4 != 7 || list[0].EventID[8]>>6 != 2 {
			h.Fatalf("got %+v; want three, with UUIDs of version 7", list)
		}
		for i, e := range []store.Evidence{plain, other, full} {
			e.ID, e.State = int64(i+1), store.EvidencePending
			if i < 2 {
				e.EventID, e.AggregateSeq, e.Class, e.Resource, e.ResourceVersion, e.AvailableAt = list[i].EventID, e.ID, "metadata", "session", 1, e.At
			}
			want(h, e.Aggregate, list[i], e)
			want(h, e.Aggregate+" by its number", h.get(func(r store.Reader) (store.Evidence, error) { return r.Evidence(e.ID) }), e)
		}
		want(h, "by its id", h.get(func(r store.Reader) (store.Evidence, error) { return r.EvidenceOf(full.EventID) }).ID, 3)
		h.Read(func(r store.Reader) error {
			_, err := r.Evidence(4)
			_, err2 := r.EvidenceOf([16]byte{9})
			wantErr(h, "another number", err, store.ErrNotFound)
			wantErr(h, "another id", err2, store.ErrNotFound)
			return nil
		})
	}},
	{"numbers grow, and none is given twice", func(h *Harness) {
		h.addEvents(newEvent("a", minute(1)), withEventID(newEvent("b", minute(1)), 1, minute(1)))
		h.Write(func(tx store.Tx) error { return errors.Join(tx.DropEvidence(1), tx.DropEvidence(2)) })
		for _, id := range []int64{1, 2, 3, 0} {
			wantErr(h, "drop again", h.Update(h.Context(), func(tx store.Tx) error { return tx.DropEvidence(id) }), store.ErrNotFound)
		}
		h.Reopen()
		h.addEvents(newEvent("c", minute(1)))
		h.floor.Store(1000)
		h.addEvents(newEvent("d", minute(1)), newEvent("e", minute(1)))
		due := h.get(func(r store.Reader) ([]store.Evidence, error) { return r.DueEvidence(minute(1), 9) })
		want(h, "numbers", column(due, func(e store.Evidence) int64 { return e.ID }), []int64{3, 1000, 1001})
		h.wantEvents("counts", map[string]int64{store.EvidencePending: 3})
	}},
	{"what no event can be is refused", func(h *Harness) {
		h.addEvents(withEventID(newEvent("there", minute(1)), 1, minute(1)), newEvent("new", minute(1)))
		add := func(e store.Evidence) func(tx store.Tx) error {
			return func(tx store.Tx) error { return tx.AddEvidence(e) }
		}
		change := func(f func(e *store.Evidence)) store.Evidence {
			e := withEventID(newEvent("other", minute(1)), 2, minute(1))
			f(&e)
			return e
		}
		move := func(id int64, f func(e *store.Evidence)) func(tx store.Tx) error {
			return func(tx store.Tx) error {
				e, err := tx.Evidence(id)
				f(&e)
				return errors.Join(err, tx.MoveEvidence(e))
			}
		}
		for name, fn := range map[string]func(tx store.Tx) error{
			"an id that another has":    add(withEventID(newEvent("other", minute(1)), 1, minute(1))),
			"nothing it is about":       add(change(func(e *store.Evidence) { e.Aggregate = "" })),
			"nothing, and without id":   add(newEvent("", minute(1))),
			"no type":                   add(change(func(e *store.Evidence) { e.Type = "" })),
			"a prohibited class":        add(change(func(e *store.Evidence) { e.Class = "prohibited" })),
			"no fence":                  add(change(func(e *store.Evidence) { e.ResourceID = "" })),
			"a fence of no version":     add(change(func(e *store.Evidence) { e.ResourceVersion = 0 })),
			"no time":                   add(change(func(e *store.Evidence) { e.At = time.Time{} })),
			"no state":                  move(1, func(e *store.Evidence) { e.State = "" }),
			"a state that there is not": move(1, func(e *store.Evidence) { e.State = "lost" }),
			"in flight since never":     move(1, func(e *store.Evidence) { e.State = store.EvidenceInFlight }),
			"delivered at no time":      move(2, func(e *store.Evidence) { e.State = store.EvidenceDelivered }),
			"delivered and pending":     move(2, func(e *store.Evidence) { e.DeliveredAt = minute(1) }),
			"one that is not there":     move(1, func(e *store.Evidence) { e.ID = 99 }),
		} {
			h.wantRefused(name, fn)
		}
		h.wantEvents("after refusals", map[string]int64{store.EvidencePending: 2})
	}},
	{"events are due by their time, the relay's own at once", func(h *Harness) {
		h.addEvents(withEventID(newEvent("d", minute(0)), 1, minute(4)), newEvent("b", minute(2)), withEventID(newEvent("a", minute(0)), 2, minute(1)), newEvent("c", minute(3)),
			withEventID(newEvent("e", minute(0)), 3, minute(4)), newEvent("f", minute(9)))
		for _, tt := range []struct {
			at, limit int
			want      string
		}{{9, 9, "a b c d e f"}, {4, 9, "a b c d e f"}, {3, 9, "a b c f"}, {0, 9, "b c f"}, {9, 2, "a b"}, {9, 4, "a b c d"}, {0, 1, "b"}, {9, 0, ""}} {
			want(h, fmt.Sprintf("at %d, up to %d", tt.at, tt.limit), h.dueEvents(tt.at, tt.limit), tt.want)
		}
		h.moveEvent("b", store.EvidenceInFlight, 5)
		h.moveEvent("a", store.EvidenceFailed, 6)
		want(h, "one claimed, one failed", h.dueEvents(6, 9), "c d e f")
		want(h, "a minute later", h.dueEvents(7, 9), "c d e a f")
		h.moveEvent("b", store.EvidencePending, 4)
		want(h, "the claim recovered", h.dueEvents(7, 9), "c d e b a f")
	}},
	{"stale claims are listed first claimed first, poison last come first", func(h *Harness) {
		for i, about := range []string{"a", "b", "c", "d"} {
			h.addEvents(newEvent(about, minute(1)))
			h.moveEvent(about, store.EvidenceInFlight, []int{3, 2, 3, 9}[i])
		}
		stale := func(at, limit int) string {
			return eventSubjects(h.get(func(r store.Reader) ([]store.Evidence, error) { return r.StaleEvidence(minute(at), limit) }))
		}
		want(h, "before a time", stale(9, 9), "b a c")
		want(h, "two", stale(10, 2), "b a")
		want(h, "none", stale(2, 9), "")
		for _, about := range []string{"c", "a", "d"} {
			h.moveEvent(about, store.EvidencePoison, 10)
		}
		poison := func(before int64, limit int) string {
			return eventSubjects(h.get(func(r store.Reader) ([]store.Evidence, error) { return r.PoisonEvidence(before, limit) }))
		}
		want(h, "poison", poison(0, 9), "d c a")
		want(h, "two of them", poison(0, 2), "d c")
		want(h, "before one", poison(4, 9), "c a")
		want(h, "before the first", poison(1, 9), "")
	}},
	{"what was claimed or put off until after a time is ahead of it", func(h *Harness) {
		h.addEvents(newEvent("a", minute(1)), newEvent("b", minute(1)), newEvent("c", minute(1)), withEventID(newEvent("d", minute(1)), 1, minute(9)), newEvent("new", minute(9)))
		h.moveEvent("a", store.EvidenceInFlight, 5)
		h.moveEvent("b", store.EvidenceInFlight, 3)
		h.moveEvent("c", store.EvidenceFailed, 6)
		for _, tt := range []struct {
			after, limit int
			want         string
		}{{2, 9, "b a c d"}, {3, 9, "a c d"}, {5, 9, "c d"}, {7, 9, "d"}, {9, 9, ""}, {2, 1, "b"}, {2, 3, "b a c"}, {2, 0, ""}} {
			want(h, fmt.Sprintf("after %d, up to %d", tt.after, tt.limit),
				eventSubjects(h.get(func(r store.Reader) ([]store.Evidence, error) { return r.AheadEvidence(minute(tt.after), tt.limit) })), tt.want)
		}
	}},
	{"counts and their times follow each event", func(h *Harness) {
		times := func() string {
			c := h.get(store.Reader.EvidenceCounts)
			return strings.Join([]string{formatTime(c.Oldest), formatTime(c.Claimed), formatTime(c.Delivered)}, " ")
		}
		at := func(minutes ...int) string {
			var list []string
			for _, m := range minutes {
				if m < 0 {
					list = append(list, "never")
				} else {
					list = append(list, formatTime(minute(m)))
				}
			}
			return strings.Join(list, " ")
		}
		want(h, "of none", times(), at(-1, -1, -1))
		h.addEvents(newEvent("a", minute(5)), newEvent("b", minute(6)))
		want(h, "of two", times(), at(5, -1, -1))
		h.addEvents(withEventID(newEvent("c", minute(3)), 1, minute(8)))
		want(h, "of one that was written late", times(), at(3, -1, -1))
		h.moveEvent("c", store.EvidenceInFlight, 9)
		h.moveEvent("a", store.EvidenceInFlight, 10)
		want(h, "two in flight", times(), at(6, 9, -1))
		h.moveEvent("c", store.EvidenceFailed, 11)
		want(h, "one failed", times(), at(3, 10, -1))
		h.moveEvent("c", store.EvidenceDelivered, 12)
		h.moveEvent("a", store.EvidenceDelivered, 13)
		h.moveEvent("b", store.EvidencePoison, 14)
		want(h, "none waits", times(), at(-1, -1, 12))
		h.wantEvents("in the end", map[string]int64{store.EvidenceDelivered: 2, store.EvidencePoison: 1})
	}},
	{"what was delivered is pruned in that order", func(h *Harness) {
		for i, about := range []string{"a", "b", "c", "d"} {
			h.addEvents(newEvent(about, minute(1)))
			h.moveEvent(about, store.EvidenceDelivered, []int{3, 2, 3, 9}[i])
		}
		h.addEvents(newEvent("e", minute(1)), newEvent("f", minute(1)))
		h.moveEvent("f", store.EvidencePoison, 1)
		for _, tt := range []struct {
			name          string
			before, limit int
			pruned, left  int64
		}{{"none before", 2, 9, 0, 4}, {"a limit of none", 99, 0, 0, 4}, {"the first two", 9, 2, 2, 2}, {"up to a time", 9, 9, 1, 1}, {"the last", 99, 9, 1, 0}, {"again", 99, 9, 0, 0}} {
			pruned := h.apply(func(tx store.Tx) (int64, error) { return tx.PruneEvidence(minute(tt.before), tt.limit) })
			want(h, tt.name, pruned, tt.pruned)
			h.wantEvents(tt.name, map[string]int64{store.EvidenceDelivered: tt.left, store.EvidencePending: 1, store.EvidencePoison: 1})
		}
	}},
	{"a closure sees its own events, and leaves none when it fails", func(h *Harness) {
		h.addEvents(newEvent("a", minute(1)))
		for range 2 {
			wantErr(h, "update", h.Update(h.Context(), func(tx store.Tx) error {
				err := tx.AddEvidence(newEvent("b", minute(2)))
				due, err2 := tx.DueEvidence(minute(2), 9)
				want(h, "seen", eventSubjects(due), "a b")
				err3 := tx.MoveEvidence(withState(due[0], store.EvidencePoison, minute(2)))
				counts, err4 := tx.EvidenceCounts()
				want(h, "counted", counts.ByState[store.EvidencePending]*10+counts.ByState[store.EvidencePoison], 11)
				return errors.Join(errBoom, err, err2, err3, err4, tx.DropEvidence(due[1].ID))
			}), errBoom)
			want(h, "undone", h.dueEvents(9, 9), "a")
			h.wantEvents("undone", map[string]int64{store.EvidencePending: 1})
		}
	}},
}
