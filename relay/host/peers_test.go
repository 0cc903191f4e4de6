package host

import (
	"context"
	"fmt"
	"testing"
)

// Removing a peer cancels all mail for it and alerts the senders.
func TestRemovedPeerLeavesNothingWaiting(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	held := alpha.send(beta, "held")
	alpha.lanFailedTwice()
	same(t, "accepted", alpha.tick().Relay.Accepted, 1)
	for i := range maxAlerts + 1 {
		alpha.send(beta, fmt.Sprint("waiting ", i))
	}
	n, err := alpha.RemovePeer(context.Background(), "beta")
	noError(t, err)
	same(t, "undelivered", n, maxAlerts+1)
	same(t, "outbox", alpha.outbox(), 0)
	same(t, "held: state", alpha.sentState(held), "unconfirmed")
	same(t, "bytes kept", queryValue[int64](alpha, "SELECT count(*) FROM wires"), 0)
	alerts := alpha.alerts("builder")
	same(t, "alerts", len(alerts), 2)
	same(t, "about what waited", alerts[0], fmt.Sprintf("Undelivered to beta: %d messages", maxAlerts+1))
	same(t, "about what a relay holds", alerts[1], "Undelivered/unconfirmed to beta: 1 message")

	w.relay.wipe() // starts a new epoch
	alpha.tick()
	same(t, "outbox after another epoch", alpha.outbox(), 0)
}
