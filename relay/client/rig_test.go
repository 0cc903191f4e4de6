package client_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

var t0 = relaytest.T0

// rig is the shared rig, served on loopback, and a client for it.
type rig struct {
	*relaytest.Rig
	t      testing.TB
	ahead  atomic.Int64 // how far the client's clock is ahead, in milliseconds
	client *client.Client
}

func newRig(t *testing.T, change ...func(l *relay.Limits)) *rig {
	t.Helper()
	t.Parallel()
	r := &rig{Rig: relaytest.New(t), t: t}
	for _, f := range change {
		f(&r.Limits)
	}
	r.Start()
	r.client = testkit.Must(client.New(r.Serve(relaytest.AnyPort).URL+"/", client.Options{Timeout: testkit.Timeout, Now: func() time.Time {
		return r.Clock.Now().Add(time.Duration(r.ahead.Load()) * time.Millisecond)
	}}))
	t.Cleanup(func() { r.client.Close() })
	return r
}

func caller(h *wiretest.Host) client.Caller {
	return client.Caller{Host: h.Name, Key: h.Key}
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
func mail(from, to *wiretest.Host) client.Item {
	id, w := from.Envelope(to, "hello", "the build is green")
	return client.Item{Kind: wire.KindEnvelope, ID: id, Target: to.Pub(), Wire: w}
}

// status checks that err is a StatusError with the given status and code.
func status(t testing.TB, what string, err error, want int, code string) *client.StatusError {
	t.Helper()
	var e *client.StatusError
	if !errors.As(err, &e) {
		t.Errorf("%s: got %v; want status %d", what, err, want)
		return &client.StatusError{}
	}
	if e.Status != want || e.Code != code {
		t.Errorf("%s: got %d %q (%v); want %d %q", what, e.Status, e.Code, err, want, code)
	}
	return e
}
