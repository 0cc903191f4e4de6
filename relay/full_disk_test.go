package relay_test

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// A full disk refuses only new mail and new hosts. The relay recovers without a restart.
func TestFullDisk(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta, gamma := r.Enrol("alpha"), r.Enrol("beta"), wiretest.NewHost("gamma")
	known := relaytest.Mail(alpha, beta)
	r.pushed(alpha, known, "accepted")
	r.full.Store(true)

	_, err := r.Relay.Push(t.Context(), r.caller(alpha), []wire.PushItem{known, relaytest.Mail(alpha, beta)})
	refused(t, "push", err, relay.Unavailable, "STORE_FULL")
	_, err = r.Relay.PushV1(t.Context(), r.caller(alpha), [][]byte{wireOf(relaytest.Mail(alpha, beta))})
	refused(t, "v1 push", err, relay.Unavailable, "STORE_FULL")
	refused(t, "a new host", r.TryEnrol(gamma, ""), relay.Unavailable, "STORE_FULL")
	s, err := r.Relay.Status(t.Context())
	testkit.Succeeds(t, "status", err)
	testkit.Equal(t, "problems", len(s.Problems), 1)

	r.pushed(alpha, known, "duplicate")
	testkit.Succeeds(t, "a known host", r.TryEnrol(alpha, "again"))
	testkit.Equal(t, "pull", seqs(r.pull(beta, relay.PullQuery{}).Items), "1:"+known.ID)
	next := r.rotated(beta)
	testkit.Equal(t, "ack", r.ack(next, 1).Deleted, 1)
	testkit.Succeeds(t, "list", r.publish(next, t0, alpha))
	testkit.Succeeds(t, "beat", r.Relay.WriteHeartbeat(t.Context()))

	r.full.Store(false)
	r.pushed(alpha, relaytest.Mail(alpha, next), "accepted")
	testkit.Succeeds(t, "a new host, later", r.TryEnrol(gamma, ""))
}

// On a full disk, a sweep still expires items and notifies their senders.
func TestSweepOfAFullDisk(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	it := relaytest.Mail(alpha, beta)
	r.pushed(alpha, it, "accepted")
	r.full.Store(true)
	r.Clock.Advance(14 * day)
	s := r.sweep()
	testkit.Equal(t, "expired", s.Expired, relay.ExpiredCounts{Envelopes: 1})
	testkit.Equal(t, "queues", r.queued(beta)+" "+r.queued(alpha), " 1:expired:"+it.ID+":"+beta.Pub().String())
}
