package storetest

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const day = 24 * time.Hour

var sweepTests = []subtest{
	{"what has expired is listed, and what never expires is not", func(h *Harness) {
		from := epoch0.Add(-time.Hour) // when the store first enforced expiry
		put := func(id string, accepted, expires time.Time) {
			it := Mail(Key("a"), Key("s"), id, 50)
			it.AcceptedAt, it.ExpiresAt = accepted, expires
			h.Write(func(tx store.Tx) error { _, err := tx.Insert(it); return err })
		}
		put("never", epoch0, time.Time{})
		put("from an older store", from.Add(-time.Millisecond), epoch0)
		put("accepted as it began", from, epoch0)
		put("old", epoch0, epoch0.Add(day))
		put("older", epoch0, epoch0.Add(time.Hour))
		put("young", epoch0, epoch0.Add(14*day))
		for _, tt := range []struct {
			name  string
			now   time.Time
			limit int
			want  []string
		}{
			{"none yet", epoch0.Add(-time.Millisecond), 10, nil},
			{"at its time", epoch0, 10, []string{"accepted as it began"}},
			{"some", epoch0.Add(day), 10, []string{"accepted as it began", "old", "older"}},
			{"all", epoch0.Add(1000 * day), 10, []string{"accepted as it began", "old", "older", "young"}},
		} {
			list := h.get(func(r store.Reader) ([]store.Item, error) { return r.Expired(from, tt.now, tt.limit) })
			var got []string
			for _, it := range list {
				got = append(got, it.ID)
				if it.Wire != nil || it.Size != 50 || it.Target != Key("a") || it.Sender != Key("s") || it.Seq == 0 {
					h.Errorf("%s: got %+v; want all but the wire", tt.name, it)
				}
			}
			slices.Sort(got)
			want(h, tt.name, got, tt.want)
		}
		want(h, "limit", len(h.get(func(r store.Reader) ([]store.Item, error) { return r.Expired(from, epoch0.Add(100*day), 2) })), 2)
		// Drop accepts the items that Expired returned.
		for _, it := range h.get(func(r store.Reader) ([]store.Item, error) { return r.Expired(from, epoch0.Add(100*day), 10) }) {
			h.Write(func(tx store.Tx) error { return tx.Drop(it) })
		}
		want(h, "left", h.queuedIDs(Key("a")), []string{"never", "from an older store"})
		h.wantUsage("swept", []usageCase{{"queue a", 2, 100}, {"share a s", 2, 100}, {"total", 2, 100}})
	}},
	{"what has expired is counted as it is listed", func(h *Harness) {
		const hours = 6
		n := 0
		for accepted := range hours {
			for lives := range 4 {
				it := Mail(Key(fmt.Sprint("t", n%3)), Key("s"), fmt.Sprint("item-", n), 50)
				it.AcceptedAt = epoch0.Add(time.Duration(accepted) * time.Hour)
				if lives > 0 {
					it.ExpiresAt = it.AcceptedAt.Add(time.Duration(lives) * time.Hour)
				}
				held := n%5 < 2
				h.Write(func(tx store.Tx) error {
					seq, err := tx.Insert(it)
					if err != nil || !held {
						return err
					}
					return tx.Hold(it.Target, seq, epoch0, "op", "")
				})
				n++
			}
		}
		var limit, held int64
		for from := -1; from <= hours; from++ {
			for now := range hours + 4 {
				for _, ms := range []time.Duration{-time.Millisecond, 0, time.Millisecond} { // just before, at and after each bound
					from, now := epoch0.Add(time.Duration(from)*time.Hour-ms), epoch0.Add(time.Duration(now)*time.Hour+ms)
					var count int64
					var list []store.Item
					h.Read(func(r store.Reader) (err error) {
						if count, err = r.CountExpired(from, now); err != nil {
							return err
						}
						list, err = r.Expired(from, now, 1000)
						return err
					})
					want(h, fmt.Sprint("from ", from, " at ", now), count, int64(len(list)))
					limit = max(limit, count)
					for _, it := range list {
						if it.Held {
							held++
						}
						if it.AcceptedAt.Before(from) || it.ExpiresAt.IsZero() || it.ExpiresAt.After(now) {
							h.Errorf("from %s at %s: got %+v; want none such", from, now, it)
						}
					}
				}
			}
		}
		want(h, "at most", limit, 3*hours)
		if held == 0 {
			h.Error("got none that was held; want some")
		}
	}},
	{"dedup rows are forgotten after their time, but not those of queued items", func(h *Harness) {
		a, s := Key("a"), Key("s")
		for i, id := range []string{"acked", "dropped", "queued", "young"} {
			it := Mail(a, s, id, 50)
			it.AcceptedAt = epoch0.Add(time.Duration(i) * time.Second)
			if id == "young" {
				it.AcceptedAt = epoch0.Add(30 * day)
			}
			h.Write(func(tx store.Tx) error { _, err := tx.Insert(it); return err })
		}
		h.ackThrough(a, 1)
		h.Write(func(tx store.Tx) error {
			return tx.Drop(store.Item{Target: a, Seq: 2, Sender: s, ID: "dropped", Size: 50})
		})
		before := epoch0.Add(21 * day)
		want(h, "nothing is old enough", h.prunableIDs(epoch0, 10), []string(nil))
		want(h, "the first alone", h.prunableIDs(epoch0.Add(1), 10), []string(nil))
		want(h, "up to a time", h.prunableIDs(epoch0.Add(time.Second), 10), []string{"acked"})
		want(h, "all", h.prunableIDs(before, 10), []string{"acked", "dropped"})
		want(h, "limit", len(h.prunableIDs(before, 1)), 1)

		rows := []store.DedupKey{}
		for _, id := range []string{"acked", "dropped", "queued", "young", "unknown"} {
			rows = append(rows, store.DedupKey{Sender: s, ItemID: id, Target: a})
		}
		want(h, "forgotten too early", h.forget(rows, epoch0), 0)
		want(h, "forgotten", h.forget(rows, before), 2)
		want(h, "forgotten again", h.forget(rows, before), 0)
		for id, there := range map[string]bool{"acked": false, "dropped": false, "queued": true, "young": true} {
			_, err := h.readDedup(s, id, a)
			want(h, "dedup row of "+id+" is kept", err == nil, there)
		}
		// Without its dedup row, the item can be queued again.
		want(h, "seq", h.queueItems(a, s, "acked"), []int64{5})
	}},
	{"an item that was queued again keeps its row from a list made before", func(h *Harness) {
		a, s := Key("a"), Key("s")
		h.queueItems(a, s, "1")
		h.ackThrough(a, 1)
		before := epoch0.Add(21 * day)
		rows := h.get(func(r store.Reader) ([]store.DedupKey, error) { return r.Prunable(before, 10) })
		want(h, "prunable", keyNames(rows), []string{"1"})
		h.forget(rows, before)
		h.queueItems(a, s, "1")
		want(h, "forgotten", h.forget(rows, before), 0)
	}},
	{"a row that moved in is judged by its own item", func(h *Harness) {
		// A dedup row from before a rotation has a seq from the old key's queue. An unrelated
		// item with the same seq in the new queue must not keep the row from being pruned.
		old, a, s := Key("old"), Key("a"), Key("s")
		h.putEnrolment(liveEnrolment(old, "alpha", ""))
		h.queueItems(old, s, "gone")
		h.ackThrough(old, 1)
		h.queueItems(a, s, "other")
		h.rotateLabels("old", "a", "alpha")
		want(h, "prunable", h.prunableIDs(epoch0.Add(21*day), 10), []string{"gone"})
	}},
	{"a sweep of many rows goes on in batches", func(h *Harness) {
		a, s := Key("a"), Key("s")
		const n = 50
		var list []string
		for i := range n {
			list = append(list, fmt.Sprint("item-", i))
		}
		h.queueItems(a, s, list...)
		h.ackThrough(a, n)
		before := epoch0.Add(21 * day)
		var rounds, pruned int64
		for ; rounds < 100; rounds++ {
			rows := h.get(func(r store.Reader) ([]store.DedupKey, error) { return r.Prunable(before, 20) })
			if len(rows) == 0 {
				break
			}
			pruned += h.forget(rows, before)
		}
		want(h, "rounds", rounds, 3)
		want(h, "pruned", pruned, n)
	}},
}

func keyNames(rows []store.DedupKey) []string {
	slices.SortFunc(rows, func(a, b store.DedupKey) int { return cmp.Compare(a.ItemID, b.ItemID) })
	return column(rows, func(r store.DedupKey) string { return r.ItemID })
}

// prunableIDs returns the sorted item IDs of the dedup rows that Prunable lists.
func (h *Harness) prunableIDs(before time.Time, limit int) []string {
	h.Helper()
	return keyNames(h.get(func(r store.Reader) ([]store.DedupKey, error) { return r.Prunable(before, limit) }))
}

func (h *Harness) forget(rows []store.DedupKey, before time.Time) (forgotten int64) {
	h.Helper()
	return h.apply(func(tx store.Tx) (int64, error) { return tx.Forget(rows, before) })
}

// rotateLabels rotates Key(from) to Key(to).
func (h *Harness) rotateLabels(from, to, name string) (moved int64) {
	h.Helper()
	return h.rotateKeys(Key(from), Key(to), name)
}

func (h *Harness) rotateKeys(from, to wire.PublicKey, name string) (moved int64) {
	h.Helper()
	return h.apply(func(tx store.Tx) (int64, error) {
		return tx.Rotate(store.Rotation{Old: from, New: to, Name: name, Record: []byte(`{"rec":{}}`), At: h.Now()})
	})
}
