package sqlite

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// itemsReceipt returns the log entry for a discarded or released item.
func itemsReceipt(op, target, sender, id string) string {
	return fmt.Sprintf(`{"v":1,"type":"relay-%s","at":"x","actor":"ops","reason":"why not","items":1,"groups":[{"target":"%s","sender":"%s","kind":"envelope","bytes":300,"items":[{"seq":1,"id":"%s"}]}]}`,
		op, key(target), key(sender), id)
}

// discard holds a queued item and then drops it, as an operator's discard does.
func discard(target, sender, id string) storeChange {
	return inSequence(holdItem(target, id, late, "ops"), discardHeld(target, sender, id))
}

func discardHeld(target, sender, id string) storeChange {
	return func(tx store.Tx) error {
		var item store.Item
		if err := tx.Held(func(h store.HeldItem) bool {
			if h.Target == key(target) && h.ID == id {
				item = h.Item
			}
			return true
		}); err != nil {
			return err
		}
		item.Held = true
		return errors.Join(tx.Drop(item), tx.AppendLog(late, "discard", []byte(itemsReceipt("discard", target, sender, id))))
	}
}

// An item that was discarded after the backup is not queued again.
func TestMergeDiscarded(t *testing.T) {
	t.Parallel()
	mailed := inSequence(enrolThreeHosts, pushItem("beta", "alpha", "m1"), pushItem("beta", "alpha", "m2"), pushItem("beta", "gamma", "m3"), appendLog("backup", "{}", early))
	for _, c := range []struct {
		name           string
		before, after  storeChange
		again, held    int // expected Discarded and Held
		warns          int
		target         string
		queued, inHeld []string
	}{
		{name: "queued in the backup", before: mailed, after: discard("beta", "alpha", "m1"), again: 1,
			target: "beta", queued: []string{"m2", "m3"}, inHeld: []string{"m1 beta ops"}},
		{name: "held in the backup", before: inSequence(mailed, holdItem("beta", "m1", early, "first")), after: discardHeld("beta", "alpha", "m1"), again: 1,
			target: "beta", queued: []string{"m2", "m3"}, inHeld: []string{"m1 beta ops"}},
		{name: "both hosts rotated after it", before: mailed, again: 1,
			after:  inSequence(discard("beta", "alpha", "m1"), rotateKey("beta", "beta2", late), rotateKey("alpha", "alpha2", late)),
			target: "beta2", queued: []string{"m2", "m3"}, inHeld: []string{"m1 beta2 ops"}},
		{name: "both hosts rotated before it", before: mailed, again: 1,
			after:  inSequence(rotateKey("beta", "beta2", late), rotateKey("alpha", "alpha2", late), discard("beta2", "alpha", "m1")),
			target: "beta2", queued: []string{"m2", "m3"}, inHeld: []string{"m1 beta2 ops"}},
		{name: "another sender's item of that id", before: inSequence(mailed, pushItem("beta", "gamma", "m1")), after: discard("beta", "gamma", "m1"), again: 1,
			target: "beta", queued: []string{"m1", "m2", "m3"}, inHeld: []string{"m1 beta ops"}},
		{name: "discarded before the backup, and its id taken again", before: inSequence(appendLog("discard", itemsReceipt("discard", "beta", "alpha", "m1"), early), mailed),
			target: "beta", queued: []string{"m1", "m2", "m3"}},
		{name: "brought back by a restore, and released", before: mailed,
			after: inSequence(appendLog("discard", itemsReceipt("discard", "beta", "alpha", "m1"), late), appendLog("release", itemsReceipt("release", "beta", "alpha", "m1"), late)), target: "beta", queued: []string{"m1", "m2", "m3"}},
		{name: "brought back by a restore, and held still", before: mailed, held: 1,
			after: inSequence(appendLog("discard", itemsReceipt("discard", "beta", "alpha", "m1"), late), holdItem("beta", "m1", late, "second")), target: "beta", queued: []string{"m2", "m3"}, inHeld: []string{"m1 beta second"}},
		{name: "unreadable log entries", before: mailed, warns: 1, again: 1, after: inSequence(
			appendLog("discard", `{"v":1,"type":"relay-discard","items":1,"groups":[{"items":[{"id":"m2"}]}]}`, late),
			appendLog("discard", `{"v":1,"type":"relay-discard","items":1}`, late),
			appendLog("discard", `{"v":1,"type":"relay-discard","items":1,"groups":[{"target":"no key","sender":"none","items":[{"id":"m2"}]}]}`, late),
			appendLog("discard", `[]`, late), appendLog("discard", `{"v":2}`, late), appendLog("release", `"x"`, late), appendLog("discard", `{"v":1,"type":"relay-hold"}`, late),
			discard("beta", "alpha", "m1")), target: "beta", queued: []string{"m2", "m3"}, inHeld: []string{"m1 beta ops"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			copied, current := backupAndStore(t, c.before, c.after)
			s, done := mustRenew(t, copied, current, RestoreOptions{})
			if done.Discarded != c.again || done.Held != c.held || done.HeldAgain != 0 || len(done.Warnings) != c.warns {
				t.Errorf("merged: got %+v; want %d discarded, %d held, none held again, %d warnings", done, c.again, c.held, c.warns)
			}
			mustView(t, s, func(r store.Reader) error {
				wantQueue(t, r, c.target, c.queued...)
				wantHeld(t, r, c.inHeld...)
				return r.Held(func(h store.HeldItem) bool {
					if c.again > 0 && (!strings.HasSuffix(h.Reason, "discarded before the restore: why not") || !h.HeldAt.Equal(late)) {
						t.Errorf("%s: got held %s for %q; want the time and the reason of the discard", h.ID, h.HeldAt, h.Reason)
					}
					return true
				})
			})
		})
	}
	t.Run("a store that does not descend from the backup", func(t *testing.T) {
		t.Parallel()
		copied, _ := backupAndStore(t, mailed, nil)
		s, done := mustRenew(t, copied, unrelatedStore(t, late, inSequence(mailed, discard("beta", "alpha", "m1"))), RestoreOptions{})
		if done.Discarded != 0 {
			t.Errorf("got %+v; want nothing held", done)
		}
		mustView(t, s, func(r store.Reader) error { wantQueue(t, r, "beta", "m1", "m2", "m3"); return nil })
	})
}

// A sender that pushed the same item under two keys, before its rotation reached the relay, has
// two copies in one queue. Each hold must find its own copy.
func TestMergeHoldsOfIdenticalCopies(t *testing.T) {
	t.Parallel()
	first := inSequence(enrolThreeHosts, enrolHost("alpha2"), pushItem("beta", "alpha", "m1"))
	second := inSequence(pushItem("beta", "alpha2", "m1"), rotateKey("alpha", "alpha2", late))
	holdBoth := inSequence(holdItem("beta", "m1", late, "ops"), holdItem("beta", "m1", late, "ops"))
	for _, c := range []struct {
		name          string
		before, after storeChange
		held          int
	}{
		{"both queued in the backup", inSequence(first, second), holdBoth, 2},
		{"one queued in the backup", first, inSequence(second, holdBoth), 2},
		{"neither in the backup", enrolThreeHosts, inSequence(first, second, holdBoth), 2},
		{"both held in the backup", inSequence(first, second, holdBoth), nil, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			copied, current := backupAndStore(t, c.before, c.after)
			s, done := mustRenew(t, copied, current, RestoreOptions{})
			if done.Held != c.held || done.HeldAgain != 0 {
				t.Errorf("got %d held and %d held again; want %d and 0", done.Held, done.HeldAgain, c.held)
			}
			mustView(t, s, func(r store.Reader) error {
				wantQueue(t, r, "beta")
				var senders []wire.PublicKey
				err := r.Held(func(h store.HeldItem) bool { senders = append(senders, h.Sender); return true })
				if want := []wire.PublicKey{key("alpha"), key("alpha2")}; !slices.Equal(senders, want) {
					t.Errorf("senders of the held copies: got %v; want %v", senders, want)
				}
				return err
			})
		})
	}
}
