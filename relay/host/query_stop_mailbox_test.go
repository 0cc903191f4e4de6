package host

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// wantNewMailbox checks that to treats its mailbox reviewer as a name that a sender may have mistyped.
func wantNewMailbox(t *testing.T, from, to *testHost) {
	t.Helper()
	listing := testkit.Must(to.View().PeerMailboxes(t.Context(), to.Name(), Wait{}))
	for _, box := range listing.Mailboxes {
		if box.Name == "reviewer" {
			t.Errorf("got the listing %v; want it without reviewer", listing)
		}
	}
	next := from.send(to, "next")
	runRounds(from, to)
	sent := testkit.Must(from.SentMail(t.Context(), next))
	testkit.Equal(t, "the next sender is warned", append(sent.Confirmations, sent.Local...)[0].NewMailbox, true)
}

func TestStopDoesNotMakeAMistypedMailboxReal(t *testing.T) {
	alpha, beta := relayOnlyPair(newWorld(t))
	for _, to := range []*testHost{beta, alpha} {
		task := alpha.send(to, "task")
		runRounds(alpha, beta)
		testkit.Equal(t, "outcome", alpha.stop([]string{task}, beta), to.Name()+" stopped")
		wantNewMailbox(t, alpha, to)
	}
}

func TestAckOfAReplacementDoesNotMakeAMistypedMailboxReal(t *testing.T) {
	alpha, beta, _ := newUnackedTask(t)
	replacement := alpha.replaceExpiredMail()
	alpha.tick()
	beta.tick()
	testkit.Equal(t, "state", beta.queryValue[string]("SELECT state FROM deliveries WHERE msg = ?", replacement), StateAcked)
	wantNewMailbox(t, alpha, beta)
}
