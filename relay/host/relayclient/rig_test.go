package relayclient_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/testdb"
	"github.com/agentmbx/agentmbx/relay/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

var t0 = time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)

// rig is a real relay and store on loopback, and a client for it. The test controls both
// clocks, and sequence numbers start at 1.
type rig struct {
	t      testing.TB
	now    atomic.Int64 // the relay's clock, in Unix milliseconds
	ahead  atomic.Int64 // how far the client's clock is ahead, in milliseconds
	relay  *relay.Relay
	client *relayclient.Client
}

func newRig(t *testing.T, change ...func(l *relay.Limits)) *rig {
	t.Helper()
	t.Parallel()
	r := &rig{t: t}
	r.now.Store(t0.UnixMilli())
	l := relay.DefaultLimits()
	for _, f := range change {
		f(&l)
	}
	key := testkit.Must(wire.GenerateKey())
	store := testkit.Must(testdb.Open(t.Context(), sqlite.Options{
		Dir: t.TempDir(), Key: key.Public(), Now: r.clock, SeqNow: func() int64 { return 0 },
	}))
	r.relay = testkit.Must(relay.New(t.Context(), relay.Options{
		Store: store, Key: key, Version: "test", Limits: l, Authority: authority.HostKey{}, Now: r.clock,
	}))
	listener := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
	ctx, stop := context.WithCancel(context.Background())
	served := make(chan error, 1)
	go func() { served <- server.New(server.Options{Relay: r.relay}).Serve(ctx, listener) }()
	r.client = testkit.Must(relayclient.New("http://"+listener.Addr().String()+"/", relayclient.Options{Now: func() time.Time {
		return r.clock().Add(time.Duration(r.ahead.Load()) * time.Millisecond)
	}}))
	t.Cleanup(func() {
		r.client.Close()
		stop()
		if err := errors.Join(<-served, store.Check(context.Background()), store.Close()); err != nil {
			t.Errorf("end the relay: %v", err)
		}
	})
	return r
}

func (r *rig) clock() time.Time { return time.UnixMilli(r.now.Load()).UTC() }

func caller(h *wiretest.Host) relayclient.Caller {
	return relayclient.Caller{Host: h.Name, Key: h.Key}
}

// enrol creates a host and enrols it through the client.
func (r *rig) enrol(name string) *wiretest.Host {
	r.t.Helper()
	h := wiretest.NewHost(name)
	c := testkit.Must(r.client.Challenge(r.t.Context(), caller(h)))
	if err := r.client.Enrol(r.t.Context(), caller(h), "", c, nil); err != nil {
		r.t.Fatalf("enrol %s: %v", name, err)
	}
	return h
}

// mail returns an item with a new sealed envelope.
func mail(from, to *wiretest.Host) relayclient.Item {
	id, w := from.Envelope(to, "hello", "the build is green")
	return relayclient.Item{Kind: wire.KindEnvelope, ID: id, Target: to.Pub(), Wire: w}
}

// status checks that err is a StatusError with the given status and code.
func status(t testing.TB, what string, err error, want int, code string) *relayclient.StatusError {
	t.Helper()
	var e *relayclient.StatusError
	if !errors.As(err, &e) {
		t.Errorf("%s: got %v; want status %d", what, err, want)
		return &relayclient.StatusError{}
	}
	if e.Status != want || e.Code != code {
		t.Errorf("%s: got %d %q (%v); want %d %q", what, e.Status, e.Code, err, want, code)
	}
	return e
}
