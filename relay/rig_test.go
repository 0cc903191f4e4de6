package relay_test

//test:package race

import (
	"context"
	"encoding/json"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// The tests of this package run a relay on a real store with a clock that they control.
// Sequence numbers start at 1.

var t0 = relaytest.T0

const day = 24 * time.Hour

// operator is the actor and reason of the tests' admin actions.
var operator = relay.Action{Actor: "ann", Reason: "a test"}

// rig is the shared rig, with a disk that a test can fill and helpers that act as hosts.
type rig struct {
	*relaytest.Rig
	t    testing.TB
	full atomic.Bool // simulates a full disk

	shared *lossyStore // replaces Store in a replica
}

func (r *rig) freeSpace(dir string) (free, size int64, err error) {
	if r.full.Load() {
		return 0, 1 << 20, nil
	}
	return smallDevice(dir)
}

// smallDevice reports a tiny disk, so that test stores need not write a large reserve file.
func smallDevice(string) (free, size int64, err error) { return 1 << 30, 1 << 20, nil }

// setup holds the options that a test may change before its rig starts.
type setup = relaytest.Config

func newRig(t testing.TB, change ...func(*setup)) *rig {
	t.Helper()
	r := &rig{Rig: relaytest.New(t), t: t}
	r.Free = r.freeSpace
	for _, f := range change {
		f(&r.Config)
	}
	r.Start()
	return r
}

func limits(f func(*relay.Limits)) func(*setup) { return func(s *setup) { f(&s.Limits) } }

func (r *rig) restart() {
	r.t.Helper()
	r.Stop()
	r.Start()
}

// accounts is an authority that takes a proof as the account's name. Without a proof, it
// grants no account.
type accounts struct{}

func (accounts) Authorize(ctx context.Context, a relay.Applicant) (relay.Grant, error) {
	if a.Proof == nil {
		return authority.HostKey{}.Authorize(ctx, a)
	}
	g := relay.Grant{OK: true, By: "accounts"}
	err := json.Unmarshal(a.Proof, &g.Account)
	return g, err
}

func withAccounts(s *setup) { s.Authority = accounts{} }

// authenticate signs a v2 request and has the relay verify it.
func (r *rig) authenticate(h *wiretest.Host) (relay.Caller, error) {
	hop := relay.SignedHeaders{Host: h.Name, Key: h.Pub().String()}
	const path = "/v2/relay/items?after=0"
	hop.TS, hop.Sig = wire.SignHop(h.Key, "GET", path, nil, r.Clock.Now())
	list, err := r.Relay.Candidates(context.Background(), hop)
	if err != nil {
		return relay.Caller{}, err
	}
	return r.Relay.Verify(list, hop, "GET", path, nil)
}

func (r *rig) caller(h *wiretest.Host) relay.Caller {
	r.t.Helper()
	c, err := r.authenticate(h)
	if err != nil {
		r.t.Fatalf("signed request of %s: %v", h.Name, err)
	}
	return c
}

// push authenticates, pushes the items and fails the test on an error.
func (r *rig) push(from *wiretest.Host, items ...wire.PushItem) []relay.PushResult {
	r.t.Helper()
	results, err := r.Relay.Push(context.Background(), r.caller(from), items)
	if err != nil {
		r.t.Fatalf("push of %s: %v", from.Name, err)
	}
	if len(results) != len(items) {
		r.t.Fatalf("push of %s: got %d results; want %d", from.Name, len(results), len(items))
	}
	return results
}

// pushed pushes one item and checks its status.
func (r *rig) pushed(from *wiretest.Host, it wire.PushItem, status string) relay.PushResult {
	r.t.Helper()
	res := r.push(from, it)[0]
	if res.Status != status {
		r.t.Errorf("status of %s: got %q; want %q", it.ID, res.Status, status)
	}
	return res
}

// accept verifies the signed accept of a result against what was pushed.
func (r *rig) accept(from *wiretest.Host, it wire.PushItem, res relay.PushResult) wire.Accept {
	r.t.Helper()
	a, err := wire.VerifyAccept(res.Accept, res.Sig, r.Key.Public())
	if err != nil {
		r.t.Fatalf("accept of %s (%s): %v", it.ID, res.Status, err)
	}
	if a.SenderPubkey != from.Pub() || a.ItemID != it.ID || a.Epoch != r.Epoch() || len(a.Targets) != len(it.Targets) {
		r.t.Errorf("accept: got %+v; want one of %s for %d targets", a, it.ID, len(it.Targets))
	}
	for i, got := range a.Targets {
		want := it.Targets[i]
		if got.HostPubkey != want.Key || got.WireHash != hex64(want.Wire) || got != res.Targets[i] {
			r.t.Errorf("accept, target %d: got %+v; want the hash of the bytes and the result's %+v", i, got, res.Targets[i])
		}
	}
	return a
}

func hex64(w []byte) string { return fmt.Sprintf("%x", wire.Hash(w)) }

func (r *rig) pushV1(from *wiretest.Host, wires ...[]byte) relay.V1Result {
	r.t.Helper()
	res, err := r.Relay.PushV1(context.Background(), r.caller(from), wires)
	if err != nil {
		r.t.Fatalf("v1 push of %s: %v", from.Name, err)
	}
	return res
}

func (r *rig) pull(h *wiretest.Host, q relay.PullQuery) relay.Page {
	r.t.Helper()
	p, err := relaytest.Pull(context.Background(), r.Relay, r.caller(h), q)
	if err != nil {
		r.t.Fatalf("pull of %s: %v", h.Name, err)
	}
	return p
}

func (r *rig) ack(h *wiretest.Host, through int64) relay.AckResult {
	r.t.Helper()
	a, err := r.Relay.Ack(context.Background(), r.caller(h), r.Epoch(), float64(through))
	if err != nil {
		r.t.Fatalf("ack of %s through %d: %v", h.Name, through, err)
	}
	return a
}

func (r *rig) rotate(h, next *wiretest.Host) (moved int64, err error) {
	doc := wire.MakeRotation(h.Key, next.Key, h.Name, next.Enc.Public(), r.Clock.Now())
	return r.Relay.Rotate(context.Background(), doc)
}

// rotated rotates h to a fresh key.
func (r *rig) rotated(h *wiretest.Host) *wiretest.Host {
	r.t.Helper()
	next := wiretest.NewHost(h.Name)
	if _, err := r.rotate(h, next); err != nil {
		r.t.Fatalf("rotate %s: %v", h.Name, err)
	}
	return next
}

func (r *rig) revoke(h *wiretest.Host) {
	r.t.Helper()
	if was, err := r.Relay.RevokeHost(context.Background(), h.Pub(), operator); err != nil || !was {
		r.t.Fatalf("revoke %s: got %v, %v; want true", h.Name, was, err)
	}
}

func (r *rig) sweep() relay.SweepResult {
	r.t.Helper()
	s, err := r.Relay.Sweep(context.Background())
	if err != nil {
		r.t.Fatalf("sweep: %v", err)
	}
	return s
}

// publish publishes h's sender list.
func (r *rig) publish(h *wiretest.Host, iat time.Time, senders ...*wiretest.Host) error {
	var keys []wire.PublicKey
	for _, s := range senders {
		keys = append(keys, s.Pub())
	}
	list, sig := wire.MakeSenderList(h.Key, keys, iat)
	return r.Relay.PutSenders(context.Background(), r.caller(h), list, sig)
}
