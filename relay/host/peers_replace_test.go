package host

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// replace returns a new machine that has taken over lost's name at h.
func (h *testHost) replace(lost *testHost) *testHost {
	next := h.w.host(lost.Name())
	next.useLink(h.linkWith(LinkOptions{Replace: lost.Name()}))
	runRounds(h, next)
	return next
}

func (h *testHost) resendAll(view View) int {
	ctx := h.w.t.Context()
	return len(testkit.Must(h.Resend(ctx, testkit.Must(view.FailedMail(ctx)), func(int) {})))
}

func TestMembersFollowAReplacement(t *testing.T) {
	home, ann, bob := newGroup(t)
	_, err := ann.NewPairLink(t.Context(), LinkOptions{Life: LinkLife, Replace: "bob"})
	testkit.ErrorIs(t, "a link from a member", err, errNotIntroducer)
	wantMailBothWays(ann, bob)
	fromLost := bob.sendByRelay(ann, "read later")
	ann.send(bob, "cancelled")
	ann.cancelAll()
	atRelay, queued := ann.sendByRelay(bob, "at the relay"), ann.send(bob, "queued")

	next := home.replace(bob)
	runRounds(ann, next)
	wantGroup(home, ann, next)
	testkit.Contains(t, "alert", ann.alertText("builder"), "agentmbx resend --to bob")
	testkit.Must(ann.Ack(t.Context(), "reviewer", fromLost, "private", ""))
	home.w.clock.Advance(2 * simDay)
	runRounds(ann, next)
	testkit.Equal(t, "items that the new machine got unasked", next.inbox()+next.count("quarantine"), 0)

	testkit.Equal(t, "resent by another mailbox", ann.resendAll(ann.Agent("reviewer").View), 0)
	testkit.Equal(t, "resent, with the first message that bob had not acked", ann.resendAll(ann.Agent("builder").View), 3)
	testkit.Equal(t, "resent a second time", ann.resendAll(ann.View()), 0)
	runRounds(ann, next)
	wantConfirmedOnce(ann, next, atRelay, queued)
}

func TestStolenMemberIsRemovedAndThenReplaced(t *testing.T) {
	home, ann, bob := newGroup(t)
	home.sendByRelay(bob, "at the relay")
	home.send(bob, "queued")
	testkit.Equal(t, "abandoned", home.remove(bob).Abandoned, Abandoned{Undelivered: 1, AtRelay: 1})
	ann.remove(bob)
	next := home.replace(bob)
	runRounds(ann)
	wantGroup(home, ann, next)
}

func TestNoRevocationAlertForAPeerThatWaitingMailReplaces(t *testing.T) {
	home, ann, bob := newGroup(t)
	next := home.replace(bob)
	testkit.Must(home.w.relay.Relay.RevokeHost(t.Context(), bob.Key(), relay.Action{Actor: "operator", Reason: "lost"}))
	runRounds(ann)
	ann.wantPeers(home, next)
	testkit.Equal(t, "revocations seen", ann.auditCount("peer.revoked"), 1)
	testkit.EqualSlices(t, "alerts", ann.alerts("owner"), nil)
}

func TestReplacementGetsHandedOverMailOnlyOnRequest(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	msg := alpha.send(beta, "never confirmed")
	alpha.tick()
	testkit.Equal(t, "state", alpha.firstRoute(msg).State, "handed-over")
	next := alpha.replace(beta)
	w.clock.Advance(2 * time.Hour)
	runRounds(alpha, next)
	testkit.Equal(t, "mail that the new machine got unasked", next.inbox(), 0)
	alpha.resendAll(alpha.View())
	runRounds(alpha, next)
	wantConfirmedOnce(alpha, next, msg)
}

func TestReplacementLinkIsForOneMachine(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(false)
	spare := alpha.linkWith(LinkOptions{Replace: "BETA"})
	w.host("gamma").wantJoinError(spare, ErrLinkRefused, "named beta")
	next := alpha.replace(beta)
	w.host("beta").useLink(spare)
	runRounds(alpha)
	alpha.wantPeers(next)
	_, err := alpha.NewPairLink(t.Context(), LinkOptions{Life: LinkLife, Replace: "nobody"})
	testkit.ErrorIs(t, "an unknown name", err, ErrNoPeer)
}
