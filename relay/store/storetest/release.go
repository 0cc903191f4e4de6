package storetest

import (
	"errors"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var releaseTests = []subtest{
	{"a released item stands at the tail of its queue, under a new number", func(h *Harness) {
		a, s := Key("a"), Key("s")
		h.putEnrolment(liveEnrolment(a, "alpha", "acme"))
		it := Mail(a, s, "1", 3000)
		it.AcceptedAt, it.ExpiresAt = epoch0.Add(7*time.Millisecond), epoch0.Add(day)
		h.Write(func(tx store.Tx) (err error) { it.Seq, err = tx.Insert(it); return err })
		h.queueItems(a, s, "2", "3")
		h.holdItem(a, 1, epoch0, "op", "why")
		h.ackThrough(a, 3)
		h.floor.Store(50)
		want(h, "new seq", h.releaseItem(a, 1), 50)
		it.Seq = 50
		for _, when := range []string{"released", "reopened"} {
			page := h.collect(func(r store.Reader, each func(store.Item) bool) error { return r.Page(a, 3, 10, each) })
			want(h, when+": queue", page, []store.Item{it})
			want(h, when+": held", len(h.heldItems()), 0)
			want(h, when+": head", h.readHead("a"), 50)
			d, err := h.readDedup(s, "1", a)
			want(h, when+": dedup", d, store.Dedup{Hash: it.Hash, Seq: 50, AcceptedAt: it.AcceptedAt})
			wantErr(h, when+": dedup", err, nil)
			h.wantUsage(when, []usageCase{{"queue a", 1, 3000}, {"share a s", 1, 3000}, {"account acme", 1, 3000}, {"total", 1, 3000}})
			h.wantQueue(when, store.Queue{Target: a, Usage: store.Usage{Items: 1, Bytes: 3000}, Oldest: it.AcceptedAt, Head: 50, Acked: 3})
			want(h, when+": totals", h.readTotals(), store.Totals{Enrolments: 1, Items: 1, Bytes: 3000})
			h.Reopen()
		}
		want(h, "next", h.queueItems(a, s, "4"), []int64{51})
		want(h, "acked", h.ackThrough(a, 50), 1)
		want(h, "queue", h.queuedIDs(a), []string{"4"})
	}},
	{"only what is held can be released, and once", func(h *Harness) {
		a, s := Key("a"), Key("s")
		h.queueItems(a, s, "queued", "held", "dropped")
		h.holdItem(a, 2, epoch0, "op", "")
		h.holdItem(a, 3, epoch0, "op", "")
		h.Write(func(tx store.Tx) error { return tx.Drop(store.Item{Target: a, Seq: 3, Held: true}) })
		for _, tt := range []struct {
			name, target string
			seq          int64
		}{{"queued", "a", 1}, {"dropped", "a", 3}, {"beyond the head", "a", 4}, {"seq 0", "a", 0}, {"another queue", "b", 2}, {"the sender's", "s", 2}} {
			_, err := h.tryRelease(Key(tt.target), tt.seq)
			wantErr(h, tt.name, err, store.ErrNotFound)
		}
		want(h, "head after refusals", h.readHead("a"), 3)
		want(h, "released", h.releaseItem(a, 2), 4)
		_, err := h.tryRelease(a, 2)
		wantErr(h, "again", err, store.ErrNotFound)
		_, err = h.tryRelease(a, 4)
		wantErr(h, "under its new number", err, store.ErrNotFound)
		want(h, "queue", h.queuedIDs(a), []string{"queued", "held"})
	}},
	{"a release that fails leaves the item held, under its number", func(h *Harness) {
		a, s := Key("a"), Key("s")
		h.queueItems(a, s, "1", "2")
		h.holdItem(a, 1, epoch0, "op", "why")
		wantErr(h, "update", h.Update(h.Context(), func(tx store.Tx) error {
			seq, err := tx.Release(a, 1)
			want(h, "seq", seq, 3)
			list, err2 := queuedIDs(tx, a)
			want(h, "queue, seen by the transaction", list, []string{"2", "1"})
			q, err3 := tx.Queue(a)
			want(h, "counted by the transaction", q, store.Queue{Target: a, Usage: store.Usage{Items: 2, Bytes: 200}, Oldest: epoch0, Head: 3})
			return errors.Join(errBoom, err, err2, err3)
		}), errBoom)
		want(h, "queue", h.queuedIDs(a), []string{"2"})
		want(h, "held", len(h.heldItems()), 1)
		h.wantDedupSeq("dedup", s, "1", a, 1)
		want(h, "next", h.queueItems(a, s, "3"), []int64{3})
	}},
	{"hold and release to and fro", func(h *Harness) {
		a, s := Key("a"), Key("s")
		h.queueItems(a, s, "1", "2")
		seq := int64(1)
		for n := range int64(4) {
			h.holdItem(a, seq, epoch0, "op", "")
			want(h, "queue", h.queuedIDs(a), []string{"2"})
			seq = h.releaseItem(a, seq)
			want(h, "released", seq, 3+n)
			want(h, "queue", h.queuedIDs(a), []string{"2", "1"})
		}
		h.Write(func(tx store.Tx) error { // hold and release in one transaction
			err := tx.Hold(a, seq, epoch0, "op", "")
			n, err2 := tx.Release(a, seq)
			want(h, "in one transaction", n, seq+1)
			return errors.Join(err, err2)
		})
		h.wantUsage("after", []usageCase{{"queue a", 2, 200}, {"share a s", 2, 200}, {"total", 2, 200}})
	}},
	{"a retry of a released item is known for as long as it is queued", func(h *Harness) {
		a, s := Key("a"), Key("s")
		h.putEnrolment(liveEnrolment(s, "sender", ""))
		h.queueItems(a, s, "1")
		h.holdItem(a, 1, epoch0, "op", "")
		h.releaseItem(a, 1)
		before := epoch0.Add(1000 * day)
		rows := []store.DedupKey{{Sender: s, ItemID: "1", Target: a}}
		want(h, "prunable", h.prunableIDs(before, 10), []string(nil))
		want(h, "forgotten", h.forget(rows, before), 0)
		h.rotateLabels("s", "s2", "sender")
		for _, sender := range []string{"s", "s2"} {
			h.wantDedupSeq("a retry of "+sender, Key(sender), "1", a, 2)
		}
		h.ackThrough(a, 2)
		want(h, "prunable once acked", h.prunableIDs(before, 10), []string{"1"})
		want(h, "forgotten once acked", h.forget(rows, before), 1)
	}},
	{"a released item expires at its time", func(h *Harness) {
		a := Key("a")
		it := Mail(a, Key("s"), "1", 50)
		it.ExpiresAt = epoch0.Add(day)
		h.Write(func(tx store.Tx) error { _, err := tx.Insert(it); return err })
		h.holdItem(a, 1, epoch0, "op", "")
		h.releaseItem(a, 1)
		it.Seq, it.Wire = 2, nil
		list := h.get(func(r store.Reader) ([]store.Item, error) { return r.Expired(epoch0, epoch0.Add(day), 10) })
		want(h, "expired", list, []store.Item{it})
		h.Write(func(tx store.Tx) error { return tx.Drop(list[0]) })
		h.wantQueue("dropped", store.Queue{Target: a, Head: 2})
	}},
	{"what followed a rotation is released to the new key", func(h *Harness) {
		old, now, s := Key("old"), Key("new"), Key("s")
		h.putEnrolment(liveEnrolment(old, "alpha", "acme"))
		h.putEnrolment(liveEnrolment(s, "sender", ""))
		h.queueItems(old, s, "1", "2", "3")
		h.holdItem(old, 2, epoch0, "op", "")
		h.rotateLabels("old", "new", "alpha")
		h.rotateLabels("s", "s2", "sender")
		_, err := h.tryRelease(old, 2)
		wantErr(h, "of the old key", err, store.ErrNotFound)
		want(h, "released", h.releaseItem(now, 2), 4)
		want(h, "queue", h.queuedIDs(now), []string{"1", "3", "2"})
		for _, sender := range []string{"s", "s2"} {
			h.wantDedupSeq("a retry of "+sender, Key(sender), "2", now, 4)
		}
		h.wantUsage("after", []usageCase{{"queue old", 0, 0}, {"queue new", 3, 300}, {"account acme", 3, 300}})
		h.rotateLabels("new", "newer", "alpha") // a released item moves with its queue
		want(h, "moved on", h.queuedIDs(Key("newer")), []string{"1", "3", "2"})
	}},
	{"of two items with one id the other's row stays", func(h *Harness) {
		old, now, s := Key("old"), Key("new"), Key("s")
		h.putEnrolment(liveEnrolment(old, "alpha", ""))
		h.queueBytes(old, s, "both", "old")
		h.queueBytes(now, s, "both", "new")
		h.holdItem(old, 1, epoch0, "op", "")
		h.rotateLabels("old", "new", "alpha")
		want(h, "released", h.releaseItem(now, 2), 3)
		h.wantDedupSeq("the new key's own row", s, "both", now, 1)
		want(h, "queue", h.queuedIDs(now), []string{"both", "both"})
	}},
	{"items of a queue whose host is gone can be released", func(h *Harness) {
		h.putEnrolment(liveEnrolment(Key("gone"), "alpha", "acme"))
		h.queueItems(Key("gone"), Key("s"), "1")
		h.holdItem(Key("gone"), 1, epoch0, "op", "")
		h.Write(func(tx store.Tx) error { _, err := tx.Revoke(Key("gone"), epoch0); return err })
		want(h, "released", h.releaseItem(Key("gone"), 1), 2)
		h.wantUsage("after", []usageCase{{"queue gone", 1, 100}, {"account acme", 1, 100}})
	}},
	{"oldest is when the first of the queued items was accepted", func(h *Harness) {
		a, s := Key("a"), Key("s")
		for i, n := range []int{5, 3, 9, 1} { // the clock jumps back and forth
			it := Mail(a, s, string(rune('1'+i)), 100)
			it.AcceptedAt = minute(n)
			h.Write(func(tx store.Tx) error { _, err := tx.Insert(it); return err })
		}
		oldest := func(what string, want time.Time) {
			h.Helper()
			if q := h.queueOf(a); !q.Oldest.Equal(want) {
				h.Errorf("%s: got %s; want %s", what, q.Oldest, want)
			}
		}
		oldest("queued", minute(5))
		h.holdItem(a, 1, epoch0, "op", "")
		oldest("the first is held", minute(3))
		h.holdItem(a, 3, epoch0, "op", "")
		oldest("one in the middle is held", minute(3))
		h.ackThrough(a, 2)
		oldest("acked", minute(1))
		h.releaseItem(a, 1) // becomes seq 5
		oldest("released behind", minute(1))
		h.Write(func(tx store.Tx) error { return tx.Drop(store.Item{Target: a, Seq: 4}) })
		oldest("dropped", minute(5))
		h.holdItem(a, 5, epoch0, "op", "")
		oldest("only held ones", time.Time{})
		h.releaseItem(a, 3)
		oldest("one of them released", minute(9))
		h.putEnrolment(liveEnrolment(a, "rotated", ""))
		h.rotateKeys(a, Key("b"), "rotated")
		oldest("rotated away", time.Time{})
		if q := h.queueOf(Key("b")); !q.Oldest.Equal(minute(9)) || q.Held.Items != 1 || q.Items != 2 {
			h.Errorf("the new key: got %+v; want what the old one had", q)
		}
		h.Reopen()
		if q := h.queueOf(Key("b")); !q.Oldest.Equal(minute(9)) {
			h.Errorf("reopened: got %+v", q)
		}
	}},
}

func (h *Harness) tryRelease(target wire.PublicKey, seq int64) (newSeq int64, err error) {
	h.Helper()
	return store.Update(h.Context(), h.Store, func(tx store.Tx) (int64, error) { return tx.Release(target, seq) })
}

func (h *Harness) releaseItem(target wire.PublicKey, seq int64) (newSeq int64) {
	h.Helper()
	return h.apply(func(tx store.Tx) (int64, error) { return tx.Release(target, seq) })
}

func (h *Harness) queueOf(target wire.PublicKey) store.Queue {
	h.Helper()
	q := h.get(func(r store.Reader) (store.Queue, error) { return r.Queue(target) })
	h.Write(func(tx store.Tx) error { // a Tx must return the same result
		in, err := tx.Queue(target)
		want(h, "seen by a transaction", in, q)
		return err
	})
	return q
}

func (h *Harness) wantQueue(what string, q store.Queue) {
	h.Helper()
	want(h, what+": queue", h.queueOf(q.Target), q)
}

// sortedKeys returns the keys for labels, sorted by key.
func sortedKeys(labels ...string) []wire.PublicKey {
	keys := column(labels, Key)
	slices.SortFunc(keys, compareKeys)
	return keys
}
