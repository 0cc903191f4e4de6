package host

import (
	"fmt"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (h *testHost) wantNoLinkWarning(when string) {
	h.w.t.Helper()
	testkit.Equal(h.w.t, "warnings "+when, len(checksOf(h.doctor(), LevelWarn, "pairing")), 0)
}

// The slots of used-up links make way for new ones, while the previous link still works.
func TestLinksForJobsCanBeRenewedForEver(t *testing.T) {
	skipBulkTest(t)
	home, jobs := newWorld(t).host("home"), 0
	run := func(link wire.Link, n int) {
		for range n {
			jobs++
			runJob(fmt.Sprint("job-", jobs), link, home)
		}
	}
	link := home.linkWith(LinkOptions{GroupUses: 20})
	for range 3 {
		run(link, 14)
		home.wantNoLinkWarning("with 6 uses left")
		run(link, 1)
		hasCheck(t, home.doctor(), LevelWarn, "pairing", "5 uses left", "--uses 20")
		next := home.linkWith(LinkOptions{GroupUses: 20})
		home.wantNoLinkWarning("after the renewal")
		run(link, 5)
		link = next
	}
	home.wantPeers()
	testkit.Equal(t, "departures", home.count("audit WHERE event = 'peer.left'"), jobs)
}

func TestDoctorWarnsBeforeALinkForJobsExpires(t *testing.T) {
	w := newWorld(t)
	home := w.host("home")
	link := home.linkWith(LinkOptions{GroupUses: 20})
	w.host("laptop").useLink(link)
	home.tick()
	w.clock.Advance(LinkLife * 4 / 5)
	home.wantNoLinkWarning("if only a lasting member has used the link")
	runJob("job", link, home)
	hasCheck(t, home.doctor(), LevelWarn, "pairing", "18 uses left", "expires in")
	w.clock.Advance(LinkLife / 2)
	home.wantNoLinkWarning("after it has expired")
	hasCheck(t, home.doctor(), LevelInfo, "pairing", "has expired")
}

func TestTooManyLinksNamesTheFreeUses(t *testing.T) {
	home := newWorld(t).host("home")
	home.linkWith(LinkOptions{GroupUses: 38})
	_, err := home.NewPairLink(t.Context(), LinkOptions{Life: LinkLife, GroupUses: 20})
	testkit.ErrorIs(t, "the error", err, errTooManyLinks)
	testkit.Contains(t, "the error", err.Error(), "only 7 uses of 45 are free; pass --uses 7")
	home.linkWith(LinkOptions{GroupUses: 7})
}

func TestRemovingAKilledJobMayKeepTheLink(t *testing.T) {
	for name, hasLeft := range map[string]bool{"a member": false, "a host that has left": true} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			home, killed := w.host("home"), w.host("killed")
			link := home.linkWith(LinkOptions{GroupUses: 3})
			killed.useLink(link)
			runRounds(home, killed)
			killed.sendByRelay(home, "task")
			if hasLeft {
				killed.wantLeave(false, EnrolmentEnded)
			}
			home.tick()
			r := testkit.Must(home.RemoveKeepingLinks(t.Context(), "killed"))
			testkit.Equal(t, "withheld", r.Withheld, 1)
			testkit.Equal(t, "cancelled links", r.Links, 0)
			next := w.host("next")
			next.useLink(link)
			runRounds(home, killed, next)
			wantGroup(home, next)
			testkit.Equal(t, "links that a plain removal cancels", home.remove(next).Links, 1)
		})
	}
}
