package host

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// Mail goes to the relay once the peer's address is known to be unreachable. With the LAN
// off, that is true of every address, so mail and receipts must not wait for LAN attempts.
func TestLANOffGivesMailToTheRelayAtOnce(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true) // each knows the other's real address
	alpha.SwitchLANOff()
	beta.SwitchLANOff()
	beta.tick() // enrols

	msg := alpha.send(beta, "hello")
	r := alpha.tick()
	testkit.Equal(t, "accepted", r.Relay.Accepted, 1)
	testkit.Equal(t, "over the LAN", r.LAN, LANReport{})
	testkit.Equal(t, "outbox", alpha.outbox(), 0)
	testkit.Equal(t, "state", alpha.sentState(msg), "relay-accepted")

	testkit.Equal(t, "received", beta.tick().Relay.Received, 1)
	testkit.Equal(t, "receipts of what came over the relay", beta.tick().Relay.ReceiptsSent, 1)
	testkit.Equal(t, "receipts applied", alpha.tick().Relay.Receipts, 1)
	testkit.Equal(t, "state", alpha.sentState(msg), "settled")

	// Receipts for mail that arrived before the LAN was switched off also use the relay.
	alpha.lan.off.Store(false)
	msg = alpha.send(beta, "over the LAN")
	beta.lan.off.Store(false)
	testkit.Equal(t, "handed over", alpha.tick().LAN.Sent, 1)
	beta.SwitchLANOff()
	alpha.SwitchLANOff()
	r = beta.tick()
	testkit.Equal(t, "receipts given to the relay", r.Relay.ReceiptsSent, 1)
	testkit.Equal(t, "receipts over the LAN", r.Receipts, ReceiptReport{})
	testkit.Equal(t, "receipts applied", alpha.tick().Relay.Receipts, 1)
	testkit.Equal(t, "confirmations", alpha.queryValue[int64]("SELECT count(*) FROM confirmations WHERE msg = ?", msg), 1)
}

// With the LAN off, a failed push is retried after the usual backoff.
func TestLANOffKeepsTheBackoff(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	alpha.SwitchLANOff()
	beta.tick()

	w.relay.Stop()
	alpha.send(beta, "hello")
	testkit.Equal(t, "failed attempts", alpha.tick().LAN.Failed, 1)
	w.relay.Start()
	testkit.Equal(t, "accepted before its time", alpha.tick().Relay.Accepted, 0)
	w.clock.Advance(hostdb.FirstBackoff)
	testkit.Equal(t, "accepted at its time", alpha.tick().Relay.Accepted, 1)
}
