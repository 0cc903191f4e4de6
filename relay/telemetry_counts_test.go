package relay_test

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Each item is counted once, and rejections are counted by reason. A failed write counts nothing.
func TestCounts(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	it := mail(alpha, beta)
	r.pushed(alpha, it, "accepted")
	r.pushed(alpha, it, "duplicate")
	bad := it
	bad.Kind = "letter"
	r.pushed(alpha, bad, "rejected:bad kind")
	nobody := mail(alpha, beta)
	nobody.Targets[0].Key = wire.PublicKey{1}
	r.pushed(alpha, nobody, "rejected:target not enrolled")
	r.full.Store(true)
	if _, err := r.relay.Push(t.Context(), r.caller(alpha), []wire.PushItem{mail(alpha, beta)}); err == nil {
		t.Error("a full disk accepted mail")
	}
	r.full.Store(false)
	r.pull(beta, relay.PullQuery{})
	r.ack(beta, 1)
	r.pushed(alpha, mail(alpha, beta), "accepted")
	r.clock.Add(14 * day)
	r.sweep()
	c := r.relay.Counts()
	same(t, "accepted, and the notice of what expired", c.Accepted, 3)
	same(t, "duplicates", c.Duplicates, 1)
	same(t, "pulled", c.Pulled, 1)
	same(t, "acked", c.Acked, 1)
	same(t, "expired", c.Expired, 1)
	same(t, "reasons", len(c.Refused), len(relay.RefusedReasons))
	same(t, "malformed", c.Refused["malformed"], 1)
	same(t, "of an unknown target", c.Refused["target-unknown"], 1)
	same(t, "of a conflict", c.Refused["conflict"], 0)
}
