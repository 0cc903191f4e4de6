package host

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// A restore must not deliver an item that the operator discarded after the backup, since
// its sender was notified. The item is held under the hosts' current keys until the
// operator decides again.
func TestRestoreDeliversNothingDiscarded(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(false)
	for _, h := range []*testHost{alpha, beta} {
		h.tick()
	}
	alpha.sendByRelay(beta, "wanted")
	alpha.sendByRelay(beta, "unwanted")
	b := w.relay.backup("")

	w.clock.Advance(time.Minute)
	refs := w.relay.waiting(beta)[1:]
	by := relay.Action{Actor: "ops", Reason: "a loop"}
	testkit.Must(w.relay.Relay.Hold(context.Background(), refs, by))
	if out := testkit.Must(w.relay.Relay.Discard(context.Background(), refs, by)); !out[0].Done {
		t.Fatalf("discard: got %+v; want it done", out)
	}
	alpha.relayPassOnly() // receives the notice
	testkit.Must(beta.RotateKey(context.Background()))
	beta.openTestSession()
	testkit.Must(alpha.Rotate(context.Background(), beta.records()))

	w.relay.Stop()
	for range 2 { // the second restore replaces the result of the first
		r := w.relay.restoreFile(b.File)
		if r.Carried.Discarded+r.Carried.Held != 1 {
			t.Errorf("carried: got %+v; want the one item held", r.Carried)
		}
		if r.Carried.Discarded == 1 && !strings.Contains(strings.Join(r.Warnings, "\n"), "1 item that was discarded after the backup is held") {
			t.Errorf("warnings: got %q; want the discarded item named", r.Warnings)
		}
	}
	w.relay.Start()
	for range 3 {
		alpha.tick()
		beta.tick()
	}
	beta.once(t, "restored", "wanted")
	aside := w.relay.whileStopped()
	if len(aside) != 1 || aside[0].Target != beta.Key() || aside[0].Actor != "ops" || aside[0].Reason != "discarded before the restore: a loop" {
		t.Fatalf("got %+v held; want the discarded item, for beta's new key", aside)
	}
	testkit.Equal(t, "released again", testkit.Must(w.relay.Relay.Release(context.Background(), []relay.ItemRef{{Target: aside[0].Target, Seq: aside[0].Seq, ID: aside[0].ID}}, by))[0].Done, true)
	beta.tick()
	beta.once(t, "released", "wanted", "unwanted")
}

// waiting returns references to the items queued for h, in order.
func (r *testRelay) waiting(h *testHost) (refs []relay.ItemRef) {
	r.w.t.Helper()
	testkit.NoError(r.w.t, r.Store.View(context.Background(), func(v store.Reader) error {
		return v.Page(h.Key(), 0, 100, func(it store.Item) bool {
			refs = append(refs, relay.ItemRef{Target: it.Target, Seq: it.Seq, ID: it.ID})
			return true
		})
	}))
	return refs
}
