package relay_test

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
)

func TestOnlyTheCurrentKeyClosesAGap(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	early, retired, thief, peer := r.enrol("alpha"), r.enrol("alpha"), r.enrol("alpha"), r.enrol("beta")
	current := r.rotated(retired)
	r.pushed(peer, mail(peer, early), "accepted")

	_, err := r.rotate(early, retired)
	refused(t, "rotate to a retired key", err, relay.Conflict, "REVOKED")
	r.publishChain(early, retired, thief)
	r.wantChain(early)

	must(r.relay.Block(t.Context(), early.Pub(), t0.Add(time.Minute), operator))
	r.publishChain(early, retired, current)
	r.wantChain(early)

	r.clock.Add(time.Hour)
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
	early, retired, caller := r.enrol("alpha"), r.enrol("alpha"), r.enrol("alpha")
	revoked := r.rotated(retired)
	r.revoke(revoked)
	r.publishChain(early, retired, revoked, caller)
	r.wantChain(early)
}
