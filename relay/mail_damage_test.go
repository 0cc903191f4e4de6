package relay_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/testdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func itemIDs(items []store.Item) (list []string) {
	for _, it := range items {
		list = append(list, it.ID)
	}
	return list
}

// wantNotice checks that the sender's queue holds the notices for these items and no more.
func (r *rig) wantNotice(sender *wiretest.Host, ids ...string) {
	r.t.Helper()
	var got []string
	for _, it := range r.pull(sender, relay.PullQuery{}).Items {
		got = append(got, testkit.Must(wire.ParseExpiryNotice(it.Wire, r.Key.Public())).ItemID)
	}
	if !slices.Equal(got, ids) {
		r.t.Errorf("got notices for %v; want %v", got, ids)
	}
}

func TestDamagedItemIsQuarantined(t *testing.T) {
	t.Parallel()
	pull := func(r *rig, h *wiretest.Host) []store.Item { return r.pull(h, relay.PullQuery{}).Items }
	for _, c := range []struct {
		name string
		pull func(*rig, *wiretest.Host) []store.Item
		full bool
		hash bool // the flipped bit is in the stored hash
	}{
		{name: "v2", pull: pull},
		{name: "on a full disk", pull: pull, full: true},
		{name: "in the hash", pull: pull, hash: true},
		{name: "v1", pull: func(r *rig, h *wiretest.Host) []store.Item {
			return testkit.Must(r.pullV1(r.caller(h), 0)).Items
		}},
		{name: "found by a scan", pull: func(r *rig, h *wiretest.Host) []store.Item {
			if err := r.Relay.QuarantineDamaged(r.t.Context()); err != nil {
				r.t.Fatal(err)
			}
			if held := testkit.Must(r.Relay.Status(r.t.Context())).Totals.Held; held != 1 {
				r.t.Errorf("got %d held items; want 1", held)
			}
			return pull(r, h)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRig(t)
			a, b := r.Enrol("alpha"), r.Enrol("beta")
			first, bad, last := relaytest.Mail(a, b), relaytest.Mail(a, b), relaytest.Mail(a, b)
			r.push(a, first, bad, last)
			part := bad.Targets[0].Wire
			if hash := wire.Hash(part); c.hash {
				part = hash[:]
			}
			testdb.FlipBit(t, r.Store, part) // while the writer has the good page cached
			r.full.Store(c.full)
			if got := itemIDs(c.pull(r, b)); !slices.Equal(got, []string{first.ID, last.ID}) {
				t.Errorf("got %v; want the two intact items", got)
			}
			r.ack(b, 3)
			r.wantNotice(a, bad.ID)

			r.full.Store(false)
			r.pushed(a, bad, relay.StatusAccepted)
			refs := []relay.ItemRef{{Target: b.Pub(), Seq: 2, ID: bad.ID}}
			if o := testkit.Must(r.Relay.Release(t.Context(), refs, relay.Action{Actor: "test"}))[0]; o.Problem != relay.ProblemDamaged {
				t.Errorf("release: got %+v; want it refused", o)
			}
			if o := testkit.Must(r.Relay.Discard(t.Context(), refs, relay.Action{Actor: "test"}))[0]; !o.Done {
				t.Errorf("discard: got %+v; want it done", o)
			}
			r.wantNotice(a, bad.ID)
			r.pushed(a, bad, relay.StatusDuplicate)
			if got := itemIDs(pull(r, b)); !slices.Equal(got, []string{bad.ID}) {
				t.Errorf("got %v; want the new copy", got)
			}
		})
	}
}

func TestDamagedHeldItemIsNotReleased(t *testing.T) {
	t.Parallel()
	for _, scan := range []bool{false, true} {
		r := newRig(t)
		a, b := r.Enrol("alpha"), r.Enrol("beta")
		bad := relaytest.Mail(a, b)
		r.push(a, bad)
		refs, by := []relay.ItemRef{{Target: b.Pub(), Seq: 1, ID: bad.ID}}, relay.Action{Actor: "test"}
		testkit.Must(r.Relay.Hold(t.Context(), refs, by))
		testdb.FlipBit(t, r.Store, bad.Targets[0].Wire)
		if scan {
			if err := r.Relay.QuarantineDamaged(t.Context()); err != nil {
				t.Fatal(err)
			}
			r.pushed(a, bad, relay.StatusDuplicate) // the operator's hold still applies
			r.wantNotice(a)
		}
		if o := testkit.Must(r.Relay.Release(t.Context(), refs, by))[0]; o.Done || o.Problem != relay.ProblemDamaged {
			t.Errorf("scan %v: got %+v; want it refused", scan, o)
		}
		r.wantNotice(a, bad.ID)
		r.pushed(a, bad, relay.StatusAccepted)
	}
}

func TestPullSkipsAWholePageOfDamagedItems(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a, b := r.Enrol("alpha"), r.Enrol("beta")
	items := []wire.PushItem{relaytest.Sealed(a, a.Draft(b, "large", strings.Repeat("x", 50_000)), b), relaytest.Mail(a, b), relaytest.Mail(a, b)}
	r.push(a, items...)
	testdb.FlipBit(t, r.Store, items[0].Targets[0].Wire[30_000:30_040])
	testdb.FlipBit(t, r.Store, items[1].Targets[0].Wire)
	if p := r.pull(b, relay.PullQuery{Limit: 1}); !slices.Equal(itemIDs(p.Items), []string{items[2].ID}) || p.More {
		t.Errorf("got %v, more %v; want only the last item", itemIDs(p.Items), p.More)
	}
}
