package host

import (
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// forEachKindOfLink runs test with the options of a plain link, and of a group link with one use.
func forEachKindOfLink(t *testing.T, test func(t *testing.T, o LinkOptions)) {
	for uses := range 2 {
		t.Run(fmt.Sprint("group uses=", uses), func(t *testing.T) { test(t, LinkOptions{GroupUses: uses}) })
	}
}

func TestJoinCanBeRepeatedForEver(t *testing.T) {
	forEachKindOfLink(t, func(t *testing.T, o LinkOptions) {
		w := newWorld(t)
		home, work := w.host("home"), w.host("work")
		link := home.linkWith(o)
		work.useLink(link)
		home.tick()
		for _, event := range []func(){
			func() { w.clock.Advance(2 * LinkLife) }, // it has not fetched the reply yet
			func() { w.clock.Advance(100 * simDay) },
			func() { work.sql("DELETE FROM facts WHERE name GLOB 'used link *'") }, // as if 0.8.0 had joined
			home.rotate, work.rotate, w.relay.wipe,
		} {
			event()
			testkit.Equal(t, "confirmed", work.useLink(link), true)
			runRounds(home, work)
		}
		for range 3 {
			work.useLink(link)
		}
		testkit.Equal(t, "items for the inviting host", w.relay.queued(home), 1)
		wantMailBothWays(home, work)
		testkit.Equal(t, "quarantined", home.count("quarantine"), 0)
	})
}

func TestJoinConfirmsNoPairingThatTheOtherHostHasEnded(t *testing.T) {
	forEachKindOfLink(t, func(t *testing.T, o LinkOptions) {
		w := newWorld(t)
		home := w.host("home")
		for name, fetchesReply := range map[string]bool{"confirmed": true, "pending": false} {
			work, link := w.host(name), home.linkWith(o)
			work.useLink(link)
			home.tick()
			if fetchesReply {
				work.tick()
			}
			home.remove(work)
			home.tick()
			work.wantJoinError(link, ErrLinkRefused, "removed")
			w.clock.Advance(30 * simDay)
			work.wantJoinError(link, ErrLinkRefused, "for a new link")
		}
	})
}

func TestTakenNameDoesNotSpendTheLink(t *testing.T) {
	forEachKindOfLink(t, func(t *testing.T, o LinkOptions) {
		w := newApprovalWorld(t)
		home, working, twin := w.host("home"), w.host("laptop"), w.host("laptop")
		w.relay.approve(home)
		pair(home, working, false)
		o.Invite = wire.Link{Invite: new(w.relay.invite())}
		link := home.linkWith(o)
		testkit.ErrorIs(t, "rename before a refusal", twin.Rename(t.Context(), "tablet"), ErrExists)
		twin.useLink(link)
		home.tick()
		twin.wantJoinError(link, ErrLinkRefused, "another --name")
		hasCheck(t, twin.doctor(), LevelWarn, "peers", "another host is named laptop")
		testkit.NoError(t, twin.Rename(t.Context(), "tablet"))
		twin.wantJoinError(link, ErrNotEnrolled, "hosts approve") // a private relay admits a key under one name
		w.relay.approve(twin)
		twin.useLink(link)
		runRounds(home, twin)
		home.wantPeers(working, twin)
		wantMailBothWays(home, twin)
		testkit.ErrorIs(t, "rename of a paired host", twin.Rename(t.Context(), "other"), ErrExists)
	})
}

func TestRefusalThatIsKnownFirstSpendsNoInvite(t *testing.T) {
	w := newApprovalWorld(t)
	home, work := w.host("home"), w.host("work")
	w.relay.approve(home)
	home.pin(w.host("laptop"), deadAddr)
	invite := wire.Link{Invite: new(w.relay.invite())}
	link := home.linkWith(LinkOptions{Invite: invite})
	w.host("tablet").wantJoinError(home.linkWith(LinkOptions{Invite: invite, Replace: "laptop"}), ErrLinkRefused, "named laptop")
	w.host("home").wantJoinError(link, ErrTaken, "different name")
	late := w.host("late")
	late.ahead.Store(2 * LinkLife.Milliseconds())
	late.wantJoinError(link, ErrLinkRefused, "expired")
	work.useLink(link)
}

func TestRateLimitedJoinKeepsItsChallenge(t *testing.T) {
	w := newWorld(t, func(l *relay.Limits) { l.EnrolPerMinute = 1 })
	work, link := w.host("work"), wire.Link{RelayURL: w.relay.url, Fingerprint: w.relay.Key.Public().Fingerprint()}
	for _, wait := range []time.Duration{time.Hour, time.Minute, time.Minute} { // the first challenge expires
		work.wantJoinError(link, ErrRateLimited, "429")
		w.clock.Advance(wait)
	}
	work.useLink(link)
}
