package host

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/testkit"
)

func TestLeaveNotifiesPeersAndCountsMail(t *testing.T) {
	home, ann, bob := newGroup(t)
	last := bob.sendByRelay(ann, "at the relay")
	bob.send(ann, "queued")
	home.sendByRelay(bob, "not fetched yet")
	d := testkit.Must(bob.Leave(t.Context(), false))
	testkit.EqualPrinted(t, "departure", d, Departure{Peers: []string{"ann", "home"}, Unacked: 1, Abandoned: Abandoned{Undelivered: 1, AtRelay: 1}})
	bob.wantPeers()

	runRounds(ann) // the introducer is off
	ann.wantPeers(home)
	testkit.Equal(t, "copies of its last message", ann.copiesOf(last), 1)
	testkit.EqualSlices(t, "alerts", ann.alerts("owner"), []string{"bob has left"})
	runRounds(home, ann)
	wantGroup(home, ann)
	home.wantHealthy()
}

func TestMembersStayPairedWhenTheIntroducerLeaves(t *testing.T) {
	home, ann, bob := newGroup(t)
	testkit.Equal(t, "members", testkit.Must(home.Leave(t.Context(), false)).Members, 2)
	wantMailBothWays(ann, bob)
	wantGroup(ann, bob)

	next := home.w.host("home")
	next.introduce(ann, bob)
	next.remove(bob)
	runRounds(next, ann)
	wantGroup(next, ann)
}

func TestOldLeaveNoticeEndsNoNewPairing(t *testing.T) {
	home, ann, bob := newGroup(t)
	testkit.Must(bob.Leave(t.Context(), false))
	home.w.clock.Advance(time.Minute)
	home.introduce(bob)
	runRounds(ann, bob)
	wantGroup(home, ann, bob)
}

func TestLeaveWithoutTheRelayNeedsForce(t *testing.T) {
	w := newWorld(t)
	alpha, near := w.pairedHosts(true)
	far := w.host("far")
	pair(alpha, far, false)
	w.relay.intercept(requestLost)
	_, err := alpha.Leave(t.Context(), false)
	testkit.ErrorIs(t, "leave", err, ErrCannotNotify)
	alpha.wantPeers(near, far)
	near.wantPeers(alpha)
	testkit.EqualSlices(t, "not notified", testkit.Must(alpha.Leave(t.Context(), true)).NotNotified, []string{"far"})
	near.wantPeers()
}
