package storetest

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var traceTests = []subtest{
	{"a copy keeps its state when a later ack passes it", func(h *Harness) {
		a, s := Key("a"), Key("s")
		h.queueItems(a, s, "m:acked", "m:expired", "m:discarded", "m:dropped", "m:held", "m:released", "m:queued", "n")
		h.Write(func(tx store.Tx) error {
			err := errors.Join(tx.DropAs(store.Item{Target: a, Seq: 2}, store.CopyExpired, epoch0.Add(time.Hour)),
				tx.Hold(a, 3, epoch0, "ann", "why"), tx.DropAs(store.Item{Target: a, Seq: 3, Held: true}, store.CopyDiscarded, epoch0),
				tx.Drop(store.Item{Target: a, Seq: 4}), tx.Hold(a, 5, epoch0, "ann", "why"), tx.Hold(a, 6, epoch0, "ann", "why"))
			_, err2 := tx.Release(a, 6)
			_, err3 := tx.AckThrough(a, 6)
			return errors.Join(err, err2, err3)
		})
		h.Reopen()
		h.Write(func(tx store.Tx) error {
			all, err := tx.CopiesWithPrefix("m:", 99)
			want(h, "states", copyStates(all), []string{"m:acked 1 acked", "m:discarded 3 discarded", "m:dropped 4 unknown",
				"m:expired 2 expired", "m:held 5 held", "m:queued 7 queued", "m:released 9 queued"})
			one, err2 := tx.Copies("m:expired", 99)
			want(h, "one copy", one, []store.Copy{{DedupKey: store.DedupKey{Sender: s, ItemID: "m:expired", Target: a},
				Seq: 2, AcceptedAt: epoch0, State: store.CopyExpired, Dropped: true, DroppedAt: epoch0.Add(time.Hour)}})
			none, err3 := tx.Copies("m:", 99)
			two, err4 := tx.CopiesWithPrefix("m:", 2)
			want(h, "copies of a prefix, and with a limit", []int{len(none), len(two)}, []int{0, 2})
			before, err5 := tx.QueuedBefore(a, 9, 99)
			capped, err6 := tx.QueuedBefore(a, 9, 1)
			want(h, "queued before the last, and with a limit", []int{before, capped}, []int{2, 1})
			return errors.Join(err, err2, err3, err4, err5, err6)
		})
		h.Write(func(tx store.Tx) (err error) {
			var all []store.Copy
			next := store.CopyCursor{AcceptedAt: epoch0.Add(time.Millisecond)}
			for range 9 { // one more than there are copies, which all have the same time
				err = errors.Join(err, tx.CopiesBefore(next, store.CopyQuery{Since: epoch0}, func(c store.Copy, at store.CopyCursor) bool {
					all, next = append(all, c), at
					return false
				}))
			}
			want(h, "states by time", copyStates(all), []string{"m:acked 1 acked", "m:discarded 3 discarded", "m:dropped 4 unknown",
				"m:expired 2 expired", "m:held 5 held", "m:queued 7 queued", "m:released 9 queued", "n 8 queued"})
			return err
		})
	}},
	{"a purge removes the rows of its hosts in batches", func(h *Harness) {
		a, b, purged := Key("a"), Key("b"), Key("purged")
		h.queueItems(a, b, "1", "4")
		h.queueItems(a, purged, "1", "2")
		h.queueItems(purged, b, "1", "3", "5")
		var after store.DedupKey
		var deleted, batches int64
		for ; batches == 0 || after != (store.DedupKey{}); batches++ {
			var n int64
			var next store.DedupKey
			h.Write(func(tx store.Tx) (err error) {
				n, next, err = tx.PurgeDedup(map[wire.PublicKey]bool{purged: true}, after, 2)
				return err
			})
			deleted, after = deleted+n, next
		}
		want(h, "rows deleted, and batches", []int64{deleted, batches}, []int64{5, 4})
		h.Write(func(tx store.Tx) error {
			left, err := tx.CopiesWithPrefix("", 99)
			want(h, "left", copyStates(left), []string{"1 1 queued", "4 2 queued"})
			return err
		})
	}},
}

func copyStates(copies []store.Copy) []string {
	list := column(copies, func(c store.Copy) string { return fmt.Sprint(c.ItemID, " ", c.Seq, " ", c.State) })
	slices.Sort(list)
	return list
}
