package host

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// Removing a peer cancels all mail for it and alerts the senders.
func TestRemovedPeerLeavesNothingWaiting(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	held := alpha.send(beta, "held")
	alpha.lanFailedTwice()
	testkit.Equal(t, "accepted", alpha.tick().Relay.Accepted, 1)
	for i := range maxAlerts + 1 {
		alpha.send(beta, fmt.Sprint("waiting ", i))
	}
	removed, err := alpha.Remove(context.Background(), "beta")
	testkit.NoError(t, err)
	testkit.Equal(t, "undelivered", removed.Undelivered, maxAlerts+1)
	testkit.Equal(t, "outbox", alpha.outbox(), 0)
	testkit.Equal(t, "held: state", alpha.sentState(held), "unconfirmed")
	testkit.Equal(t, "bytes kept", alpha.queryValue[int64]("SELECT count(*) FROM wires"), 0)
	alerts := alpha.alerts("builder")
	testkit.Equal(t, "alerts", len(alerts), 2)
	testkit.Equal(t, "about what waited", alerts[0], fmt.Sprintf("Undelivered to beta: %d messages", maxAlerts+1))
	testkit.Equal(t, "about what a relay holds", alerts[1], "Undelivered/unconfirmed to beta: 1 message")

	w.relay.wipe() // starts a new epoch
	alpha.tick()
	testkit.Equal(t, "outbox after another epoch", alpha.outbox(), 0)
}

func TestPeersShowsPeersOnTheRelay(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.host("alpha"), w.host("beta")
	peerOf := func(h *testHost) Peer { return testkit.Must(h.Peers(t.Context()))[0] }
	testkit.Must(beta.JoinLink(t.Context(), testkit.Must(alpha.NewPairLink(t.Context(), LinkOptions{Life: time.Hour}))))
	testkit.Equal(t, "pending", peerOf(beta).Pending, true)
	alpha.tick()
	alpha.sendByRelay(beta, "hello")
	testkit.Equal(t, "encryption key", peerOf(alpha).EncAd, true)
	testkit.Equal(t, "seen before any contact", peerOf(alpha).SeenAt, nil)

	w.clock.Advance(time.Minute)
	beta.syncAll()
	alpha.tick()
	testkit.Equal(t, "pending after the reply", peerOf(beta).Pending, false)
	testkit.Equal(t, "seen when it sent the mail", peerOf(beta).SeenAt.Sub(t0), 0)
	testkit.Equal(t, "seen when it made the receipt", peerOf(alpha).SeenAt.Sub(t0), time.Minute)
}

func TestQueuedMailNamesAnUnconfirmedPairing(t *testing.T) {
	w := newWorld(t)
	alpha, _ := relayOnlyPair(w) // its sender list makes the relay refuse other hosts
	job := w.host("job")
	job.useLink(alpha.link())
	id := job.send(alpha, "result")
	job.tick()
	testkit.HasPrefix(t, "cause", job.firstRoute(id).Error, "the host's daemon has not confirmed the pairing yet")
	runRounds(alpha, job)
	runRounds(job, alpha)
	wantConfirmedOnce(job, alpha, id)
}
