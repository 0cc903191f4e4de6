package admin_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// rotateKey rotates a host from the key with one label to the key with another.
func (r *rig) rotateKey(from, to string) {
	r.t.Helper()
	r.write(func(tx store.Tx) error {
		_, err := tx.Rotate(store.Rotation{Old: key(from), New: key(to), Name: from, Record: []byte("{}"), At: r.clock()})
		return err
	})
}

// acceptFrom gives target a sender list.
func (r *rig) acceptFrom(target string, senders ...string) {
	r.t.Helper()
	l := store.SenderList{Target: key(target), IAT: r.clock(), Record: []byte("{}")}
	for _, s := range senders {
		l.Senders = append(l.Senders, key(s))
	}
	r.write(func(tx store.Tx) error { return tx.PutSenderList(l) })
}

// enrolAs enrols h under a name, through the relay's own rules.
func (r *rig) enrolAs(h *wiretest.Host, name string) error {
	challenge, err := r.relay.Challenge(name, h.Pub().String())
	if err != nil {
		return err
	}
	return r.relay.Enrol(r.t.Context(), relay.EnrolRequest{Host: name, Key: h.Pub().String(), Sig: h.Key.Sign(wire.EnrolPayload(challenge, name, h.Pub(), ""))})
}

func TestResolveFollowsRotationsAndRenames(t *testing.T) {
	r := newRig(t, withoutSchedules)
	r.enrol("laptop")
	last := "laptop"
	for i := range admin.MaxResolved + 5 {
		r.rotateKey(last, fmt.Sprint("key", i))
		last = fmt.Sprint("key", i)
	}
	for _, text := range []string{"LAPTOP", key("laptop").String(), key("key3").Fingerprint()} {
		found, err := r.Resolve(t.Context(), text)
		if err != nil || len(found) != 1 || found[0].Key != key(last) || len(found[0].HistoryOrZero().Rotations) != admin.MaxResolved+5 {
			t.Errorf("%s: got %+v, %v; want the current key with all its rotations", text, found, err)
		}
	}
	if e, err := r.Enrolment(t.Context(), key("laptop")); err != nil || e.RotatedTo.Key != key(last) || e.IsRevoked() {
		t.Errorf("the first key: got %+v, %v; want it to name the current one", e, err)
	}

	// The many keys of one host do not hide another host that had the name.
	other := wiretest.NewHost("laptop")
	noErrors(t, r.enrolAs(other, "laptop"), r.enrolAs(other, "printer"))
	found, err := r.Resolve(t.Context(), "laptop")
	renamed := slices.IndexFunc(found, func(e admin.Enrolment) bool { return e.Name == "printer" })
	if err != nil || len(found) != 2 || renamed < 0 || !slices.Equal(found[renamed].HistoryOrZero().FormerNames, []string{"laptop"}) {
		t.Errorf("got %+v, %v; want both hosts", found, err)
	}
}

func TestFiltersMatchEveryKeyOfAHost(t *testing.T) {
	r := newRig(t, withoutSchedules)
	r.enrol("laptop", "desk", "server", "studio")
	r.put("desk", "a", "laptop")
	r.put("server", "b", "laptop")
	held := r.put("server", "held", "laptop")
	r.put("desk", "other", "server")
	r.acceptFrom("desk", "laptop")
	r.rotateKey("laptop", "laptop2")
	r.put("desk", "c", "laptop2")
	r.put("studio", "d", "laptop2")
	r.rotateKey("desk", "desk2")
	_, err := r.Hold(t.Context(), admin.ItemAction{Action: byAnn, Items: []relay.ItemRef{held}})
	noErrors(t, err)

	ctx, desk := t.Context(), key("desk")
	for _, sender := range []wire.PublicKey{key("laptop"), key("laptop2")} {
		items := func(f admin.ItemFilter) lister {
			return listerOf("items", func(ctx context.Context, p admin.Paging) (admin.Page[admin.Item], error) {
				f.Paging = p
				return r.Items(ctx, f)
			}, func(it admin.Item) string { return it.ID })
		}
		queues := func(f admin.QueueFilter) lister {
			return listerOf("queues", func(ctx context.Context, p admin.Paging) (admin.Page[admin.Queue], error) {
				f.Paging = p
				return r.Queues(ctx, f)
			}, func(q admin.Queue) string { return q.Target.Name })
		}
		quarantine := listerOf("quarantine", func(ctx context.Context, p admin.Paging) (admin.Page[admin.Quarantined], error) {
			return r.Quarantine(ctx, admin.QuarantineFilter{Paging: p, Sender: sender})
		}, func(q admin.Quarantined) string { return q.Item.ID })
		for want, list := range map[string]lister{
			"a b c d":            items(admin.ItemFilter{Sender: sender}),
			"a c":                items(admin.ItemFilter{Sender: sender, Target: desk}),
			"b":                  items(admin.ItemFilter{Sender: sender, ID: "b"}),
			"a c other":          items(admin.ItemFilter{Target: desk}),
			"desk server studio": queues(admin.QueueFilter{Sender: sender}),
			"desk":               queues(admin.QueueFilter{Sender: sender, Target: desk}),
			"held":               quarantine,
		} {
			rows := list.readAll(t, 1, func(int) {})
			if slices.Sort(rows); strings.Join(rows, " ") != want {
				t.Errorf("%s: got %q; want %s", list.name, rows, want)
			}
		}
	}
	if l, err := r.SenderList(ctx, desk); err != nil || l.Target.Key != key("desk2") {
		t.Errorf("sender list: got %+v, %v; want that of the current key", l, err)
	}
	if p, err := r.Shares(ctx, admin.ShareFilter{Paging: admin.Paging{Limit: 10}, Target: desk}); err != nil || len(p.Items) != 3 {
		t.Errorf("shares: got %+v, %v; want three senders", p, err)
	}
}

func TestRevokeStolenListsPeers(t *testing.T) {
	r := newRig(t, withoutSchedules)
	r.enrol("laptop", "lists-new", "lists-old", "listed", "recipient", "sender", "removed-it", "revoked", "stranger")
	r.acceptFrom("lists-new", "laptop")
	r.acceptFrom("revoked", "laptop")
	r.acceptFrom("removed-it", "stranger")
	r.acceptFrom("laptop", "listed", "removed-it", "unknown")
	r.put("recipient", "a", "laptop")
	r.put("removed-it", "b", "laptop")
	r.put("laptop", "c", "sender")
	r.rotateKey("laptop", "laptop2")
	r.acceptFrom("lists-old", "laptop")
	for _, label := range []string{"revoked", "laptop"} {
		_, err := r.Revoke(t.Context(), admin.HostAction{Action: byAnn, Key: key(label)})
		noErrors(t, err)
	}

	res, err := r.RevokeStolen(t.Context(), admin.HostAction{Action: byAnn, Key: key("laptop")})
	noErrors(t, err)
	var peers []string
	for _, p := range res.Peers {
		peers = append(peers, p.Name)
	}
	if want := []string{"listed", "lists-new", "lists-old", "recipient", "sender"}; !slices.Equal(peers, want) {
		t.Errorf("got the peers %q; want %q", peers, want)
	}
	if res.Changed || res.Held != 2 || res.Enrolment.Key != key("laptop2") || res.Enrolment.HistoryOrZero().SentItems != 2 {
		t.Errorf("got %+v; want 2 items held of the already revoked current key", res)
	}
}
