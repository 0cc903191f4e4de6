package embedded_test

import (
	"context"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/testdb"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// rig is a relay over a real store.
type rig struct {
	testing.TB
	key   wire.PrivateKey
	store *sqlite.Store
	relay *relay.Relay
}

func ampleDisk(string) (free, size int64, err error) { return 1 << 40, 1 << 20, nil }

func newRig(t testing.TB, change ...func(o *relay.Options)) *rig {
	t.Helper()
	key, err := wire.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	r := &rig{TB: t, key: key}
	o := relay.Options{Key: key, Version: "test", Limits: relay.DefaultLimits(), Authority: authority.HostKey{}}
	for _, f := range change {
		f(&o)
	}
	now := o.Now
	if now == nil {
		now = time.Now
	}
	if r.store, err = testdb.Open(t.Context(), sqlite.Options{Dir: t.TempDir(), Key: key.Public(), Now: now, Free: ampleDisk}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := r.store.Check(context.Background()); err != nil {
			t.Errorf("check: %v", err)
		}
		if err := r.store.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	})
	o.Store = r.store
	if r.relay, err = relay.New(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *rig) enrol(name string) *wiretest.Host {
	r.Helper()
	h := wiretest.NewHost(name)
	challenge, err := r.relay.Challenge(h.Name, h.Pub().String())
	if err == nil {
		err = r.relay.Enrol(r.Context(), relay.EnrolRequest{Host: h.Name, Key: h.Pub().String(), Sig: h.Key.Sign(wire.EnrolPayload(challenge, h.Name, h.Pub(), ""))})
	}
	if err != nil {
		r.Fatalf("enrol %s: %v", name, err)
	}
	return h
}

// caller returns the relay.Caller of an authenticated request from h.
func caller(h *wiretest.Host) (c relay.Caller) {
	c.Key, c.Name = h.Pub(), h.Name
	return c
}

func mail(from, to *wiretest.Host, body string) wire.PushItem {
	id, w := from.Envelope(to, "a subject", body)
	return wire.PushItem{ID: id, IDOK: true, Kind: wire.KindEnvelope, TargetsOK: true, Targets: []wire.PushTarget{{Key: to.Pub(), KeyOK: true, Wire: w, WireOK: true}}}
}

// push pushes items and fails the test unless all are accepted.
func (r *rig) push(from *wiretest.Host, items ...wire.PushItem) {
	r.Helper()
	results, err := r.relay.Push(r.Context(), caller(from), items)
	if err != nil {
		r.Fatalf("push: %v", err)
	}
	for _, res := range results {
		if res.Status != relay.StatusAccepted {
			r.Fatalf("push %s: got %s; want it accepted", res.ItemID, res.Status)
		}
	}
}
