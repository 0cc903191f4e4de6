package service_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// Resolve accepts a key, a fingerprint in any spelling, or a name in any case. Live hosts
// come first.
func TestResolve(t *testing.T) {
	t.Parallel()
	r := newPopulatedRig(t)
	fp := key("beta").Fingerprint()
	for _, tt := range []struct {
		text string
		want []wire.PublicKey
	}{
		{key("beta").String(), []wire.PublicKey{key("beta")}},
		{" " + key("beta").String() + "\n", []wire.PublicKey{key("beta")}},
		{key("nobody").String(), nil},
		{fp, []wire.PublicKey{key("beta")}},
		{strings.ToUpper(strings.ReplaceAll(fp, "-", "")), []wire.PublicKey{key("beta")}},
		{strings.ReplaceAll(fp, "-", " : "), []wire.PublicKey{key("beta")}},
		{"alpha", []wire.PublicKey{key("Alpha"), key("alpha gone")}},
		{"ALPHA", []wire.PublicKey{key("Alpha"), key("alpha gone")}},
		{"alpha2", []wire.PublicKey{key("alpha2")}},
		{"alph", nil},
		{"no host's name!", nil},
		{"x\x1b[2J", nil},
	} {
		list, err := r.Resolve(t.Context(), tt.text)
		var got []wire.PublicKey
		for _, e := range list {
			got = append(got, e.Key)
		}
		if err != nil || !slices.Equal(got, tt.want) || list == nil {
			t.Errorf("%q: got %v, %v; want %v", tt.text, got, err, tt.want)
		}
	}
	var many []store.Enrolment
	for i := range 30 {
		many = append(many, store.Enrolment{Key: key(fmt.Sprint("many ", i)), Name: "many"})
	}
	r.AddHosts(many...)
	r.Update(func(tx store.Tx) error {
		for _, e := range many[:25] {
			if _, err := tx.Revoke(e.Key, r.Now()); err != nil {
				return err
			}
		}
		return nil
	})
	list, err := r.Resolve(t.Context(), "many")
	if err != nil || len(list) != admin.MaxResolved {
		t.Fatalf("got %d hosts, %v; want %d", len(list), err, admin.MaxResolved)
	}
	for i, e := range list {
		if e.RevokedAt.IsZero() != (i < 5) {
			t.Errorf("got revoked %v at %d; want the live ones first", e.RevokedAt, i)
		}
	}
}

// A host cannot impersonate another, live or revoked, by using any spelling of its
// fingerprint or key as a name.
func TestResolveIsNotFooledByNames(t *testing.T) {
	t.Parallel()
	r := newPopulatedRig(t)
	spellings := func(k wire.PublicKey) []string {
		fp := k.Fingerprint()
		plain := strings.ReplaceAll(fp, "-", "")
		return []string{fp, plain, strings.ToUpper(fp), strings.ToUpper(plain), k.String()}
	}
	for _, who := range []string{"beta", "alpha gone"} {
		for i, name := range spellings(key(who)) {
			if !wire.ValidHostName(name) {
				continue
			}
			r.AddHosts(store.Enrolment{Key: key(fmt.Sprint("liar ", who, i)), Name: name})
		}
		for _, text := range spellings(key(who)) {
			if list, err := r.Resolve(t.Context(), text); err != nil || len(list) != 1 || list[0].Key != key(who) {
				t.Errorf("%q: got %v, %v; want %s alone", text, list, err, who)
			}
		}
	}
	name := strings.ReplaceAll(key("nobody").Fingerprint(), "-", "")
	r.AddHosts(store.Enrolment{Key: key("odd"), Name: name})
	if list, err := r.Resolve(t.Context(), name); err != nil || len(list) != 1 || list[0].Key != key("odd") {
		t.Errorf("a name that is no host's fingerprint: got %v, %v; want the host of that name", list, err)
	}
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
	testkit.NoError(t, r.Enrol(other, "laptop"), r.Enrol(other, "printer"))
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
	testkit.NoError(t, err)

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
