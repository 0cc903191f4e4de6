package relay_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// chain signs a rotation from each key to the next.
func chain(keys ...*wiretest.Host) (records [][]byte) {
	for i, next := range keys[1:] {
		records = append(records, wire.MakeRotation(keys[i].Key, next.Key, next.Name, next.Enc.Public(), t0))
	}
	return records
}

func (r *rig) publishChain(keys ...*wiretest.Host) {
	r.t.Helper()
	testkit.Succeeds(r.t, "publish", r.Relay.PublishRotations(r.t.Context(), r.caller(keys[len(keys)-1]), chain(keys...)))
}

// wantChain checks that a lookup from the first key leads through exactly the others.
func (r *rig) wantChain(keys ...*wiretest.Host) {
	r.t.Helper()
	found, err := r.Relay.LookUpPeers(r.t.Context(), []wire.PublicKey{keys[0].Pub(), keys[0].Pub()}, nil)
	got, more := found.Records, found.More
	if want := chain(keys...); err != nil || more || !slices.EqualFunc(got, want, bytes.Equal) {
		r.t.Errorf("lookup: got %s, %v, %v; want %s", got, more, err, want)
	}
}

func TestPublishedChain(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a, b, c := wiretest.NewHost("alpha"), wiretest.NewHost("alpha"), r.Enrol("alpha")
	r.wantChain(a)
	r.publishChain(a, b, c)
	d := r.rotated(c)
	r.publishChain(a, b, c, d)
	r.publishChain(a, r.Enrol("alpha")) // the first link wins
	r.restart()
	r.wantChain(a, b, c, d)

	_, err := r.rotate(a, b)
	refused(t, "rotate a published key", err, relay.NotFound, "NOT_ENROLLED")
	r.pushed(d, relaytest.Receipt(b, d, relaytest.Mail(d, d).ID, 1), "rejected:receipt is not signed by the sending host")

	testkit.Succeeds(t, "enrol a published key", r.TryEnrol(b, ""))
	r.wantChain(a, b)
	r.wantChain(a, b, r.rotated(b))
}

func TestPublishedLinksFromKnownKeysAreSkipped(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	live, revoked, blocked, thief := r.Enrol("alpha"), r.Enrol("alpha"), wiretest.NewHost("alpha"), r.Enrol("alpha")
	r.revoke(revoked)
	testkit.Must(r.Relay.Block(t.Context(), blocked.Pub(), t0.Add(time.Minute), operator))
	r.publishChain(live, revoked, blocked, thief)
	r.Clock.Advance(time.Hour)
	for _, h := range []*wiretest.Host{live, revoked, blocked} {
		r.wantChain(h)
	}
}

func TestOversizedLinkIsSkipped(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a, b := wiretest.NewHost("alpha"), r.Enrol("alpha")
	rec := testkit.Must(wire.ParseRotation(chain(a, b)[0])).Rec
	rec = fmt.Appendf(rec[:len(rec)-1], `,"x":%q}`, strings.Repeat("x", 1024))
	doc := fmt.Appendf(nil, `{"rec":%s,"old_sig":%q,"new_sig":%q}`, rec, a.Key.Sign(rec), b.Key.Sign(rec))
	testkit.Succeeds(t, "publish", r.Relay.PublishRotations(t.Context(), r.caller(b), [][]byte{doc}))
	r.wantChain(a)
}

func TestBadChainsAreRefused(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.PushesPerMinute = 4 }))
	a, b, c := wiretest.NewHost("alpha"), wiretest.NewHost("alpha"), r.Enrol("alpha")
	for name, records := range map[string][][]byte{
		"another host's": chain(a, b),
		"gap":            append(chain(a, c), chain(b, c)...),
		"cycle":          chain(a, b, a, c),
		"forged":         {bytes.Replace(chain(a, c)[0], []byte("alpha"), []byte("omega"), 1)},
	} {
		refused(t, name, r.Relay.PublishRotations(t.Context(), r.caller(c), records), relay.BadRequest, "BAD_ROTATION")
	}
	refused(t, "fifth call", r.Relay.PublishRotations(t.Context(), r.caller(c), chain(a, c)), relay.TooMany, "RATE")
	r.wantChain(a)
	r.wantChain(b)
}

// The relay does not verify a stored chain again, so it must recognise every difference from one.
func TestAlteredCopiesOfAStoredChainAreRefused(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a, b, c := wiretest.NewHost("alpha"), wiretest.NewHost("alpha"), r.Enrol("alpha")
	r.publishChain(a, b, c)
	r.publishChain(a, b, c)
	stored := chain(a, b, c)
	for name, records := range map[string][][]byte{
		"incomplete": stored[:1],
		"reversed":   {stored[1], stored[0]},
		"repeated":   {stored[0], stored[0], stored[1]},
		"forged":     {bytes.Replace(stored[0], []byte("alpha"), []byte("omega"), 1), stored[1]},
	} {
		refused(t, name, r.Relay.PublishRotations(t.Context(), r.caller(c), records), relay.BadRequest, "BAD_ROTATION")
	}
	refused(t, "by another host", r.Relay.PublishRotations(t.Context(), r.caller(r.Enrol("beta")), stored), relay.BadRequest, "BAD_ROTATION")
}

func TestLookupStopsAtACycle(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a, b := wiretest.NewHost("alpha"), wiretest.NewHost("alpha")
	testkit.Succeeds(t, "store a cycle", r.Store.Update(t.Context(), func(tx store.Tx) error {
		return tx.PublishRotations(a.Pub(), []store.Rotation{
			{Old: a.Pub(), New: b.Pub(), Record: chain(a, b)[0], At: t0},
			{Old: b.Pub(), New: a.Pub(), Record: chain(b, a)[0], At: t0},
		})
	}))
	r.wantChain(a, b)
}

func TestOnlyTheCurrentKeyClosesAGap(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	early, retired, thief, peer := r.Enrol("alpha"), r.Enrol("alpha"), r.Enrol("alpha"), r.Enrol("beta")
	current := r.rotated(retired)
	r.pushed(peer, relaytest.Mail(peer, early), "accepted")

	_, err := r.rotate(early, retired)
	refused(t, "rotate to a retired key", err, relay.Conflict, "REVOKED")
	r.publishChain(early, retired, thief)
	r.wantChain(early)

	testkit.Must(r.Relay.Block(t.Context(), early.Pub(), t0.Add(time.Minute), operator))
	r.publishChain(early, retired, current)
	r.wantChain(early)

	r.Clock.Advance(time.Hour)
	r.publishChain(early, retired, current)
	r.wantChain(early, retired, current)
	if got := len(r.pull(current, relay.PullQuery{}).Items); got != 1 {
		t.Errorf("the current key has %d items; want 1", got)
	}
	_, err = r.rotate(early, retired)
	refused(t, "repeat the rotation", err, relay.NotFound, "NOT_ENROLLED")
}

func TestRevokedKeyClosesNoGap(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	early, retired, caller := r.Enrol("alpha"), r.Enrol("alpha"), r.Enrol("alpha")
	revoked := r.rotated(retired)
	r.revoke(revoked)
	r.publishChain(early, retired, revoked, caller)
	r.wantChain(early)
}
