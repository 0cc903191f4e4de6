package host

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestForgottenHostRecovers(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(false)
	tick := func() {
		for range 3 {
			w.clock.Advance(time.Minute)
			alpha.tick()
			beta.tick()
		}
	}
	testkit.Must(beta.RotateKey(t.Context()))
	tick()
	alpha.sendByRelay(beta, "before")
	tick()
	beta.sendByRelay(alpha, "unconfirmed")
	outcomes := testkit.Must(w.relay.Relay.ForgetHosts(t.Context(), []wire.PublicKey{beta.Key()}, time.Time{}, relay.Action{Actor: "ops"}))
	testkit.Equal(t, "forgotten", outcomes[0].Done, true)
	alpha.send(beta, "meanwhile")
	alpha.lanFailedTwice()
	alpha.relayPassOnly()

	beta.tick()
	testkit.Equal(t, "copies queued again after beta has returned", len(w.relay.waiting(alpha)), 0)
	tick()
	beta.once(t, "returned", "before", "meanwhile")
	alpha.once(t, "returned", "unconfirmed")
}
