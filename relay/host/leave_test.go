package host

import (
	"net/http"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestLeaveNotifiesPeersAndCountsMail(t *testing.T) {
	home, ann, bob := newGroup(t)
	last := bob.sendByRelay(ann, "at the relay")
	bob.send(ann, "queued")
	home.sendByRelay(bob, "not fetched yet")
	d := testkit.Must(bob.Leave(t.Context(), false))
	testkit.EqualPrinted(t, "departure", d, Departure{Peers: []string{"ann", "home"}, Unacked: 1, Abandoned: Abandoned{Undelivered: 1, AtRelay: 1},
		Relay: home.relayURL(), Enrolment: EnrolmentEnded})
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

func (h *testHost) wantLeave(force bool, enrolment string) Departure {
	h.w.t.Helper()
	d := testkit.Must(h.Leave(h.w.t.Context(), force))
	testkit.Equal(h.w.t, "enrolment "+d.Problem, d.Enrolment, enrolment)
	h.wantEnrolledAtRelay(enrolment != EnrolmentEnded)
	return d
}

func (h *testHost) wantEnrolledAtRelay(want bool) {
	h.w.t.Helper()
	err := h.w.relay.Store.View(h.w.t.Context(), func(v store.Reader) error { _, err := v.Enrolment(h.Key()); return err })
	testkit.Equal(h.w.t, "enrolled at the relay", err == nil, want)
}

func TestLeaveFetchesLateMailAndSurvivesALostResponse(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	requests := 0
	w.relay.on("POST", "/v2/relay/leave", func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		if requests++; requests > 1 {
			responseLost(out, in, relay)
			return
		}
		beta.sendByRelay(alpha, "late")
		relay.ServeHTTP(out, in)
	})
	testkit.Equal(t, "unacked", alpha.wantLeave(false, EnrolmentEnded).Unacked, 1)
	w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		out.Header().Set("Date", w.clock.Now().UTC().Format(http.TimeFormat)) // net/http would use the real clock
		relay.ServeHTTP(out, in)
	})
	alpha.wantLeave(false, EnrolmentEnded)
}

func TestLeaveAgainAfterHeldMail(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	runRounds(alpha)
	beta.sendByRelay(alpha, "suspect")
	change := func(op relay.MailOp) {
		testkit.Must(w.relay.Relay.ChangeSenderMail(t.Context(), beta.Key(), op, relay.ItemRef{}, relay.Action{Actor: "test", Reason: "test"}))
	}
	change(relay.MailHold)
	alpha.wantLeave(false, EnrolmentHeldMail)
	change(relay.MailRelease)
	testkit.Equal(t, "quarantined", alpha.wantLeave(false, EnrolmentEnded).Quarantined, 1)
}

func TestLeaveOnAnOlderRelay(t *testing.T) {
	w := newWorld(t)
	alpha, _ := w.enrolledPair()
	w.relay.on("POST", "/v2/relay/challenge", refusing(http.StatusNotFound, `{"error":"not found"}`))
	alpha.wantLeave(false, EnrolmentUnsupported)
	alpha.wantPeers()
}

func TestLeaveWithoutPeersOrASession(t *testing.T) {
	w := newHosted(t)
	m := w.member("alpha")
	m.tick()
	m.wantEnrolledAtRelay(true)
	w.clock.Advance(time.Hour)
	m.wantLeave(false, EnrolmentEnded)
}

func TestLeaveAfterTheIssuersDenial(t *testing.T) {
	m := newHosted(t).member("alpha")
	m.tick()
	m.denyAtIssuer()
	m.wantLeave(false, EnrolmentDenied)
}

func TestOnlyTheOwnerEnrolsAfterLeave(t *testing.T) {
	home, ann, bob := newGroup(t)
	bob.opts.RelayURL = home.relayURL()
	bob.reopen()
	bob.wantLeave(false, EnrolmentEnded)
	runRounds(home, ann, bob)
	bob.wantEnrolledAtRelay(false)
	home.w.clock.Advance(time.Minute)
	home.introduce(bob)
	runRounds(ann, bob)
	wantMailBothWays(ann, bob)
	testkit.Equal(t, "signs of lost data", bob.auditCount("relay.rewind")+bob.auditCount("relay.enrolment_lost"), 0)
}
