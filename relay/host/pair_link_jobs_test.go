package host

import (
	"fmt"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The slots of used-up links make way for new ones, while the previous link still works.
func TestGroupLinksCanBeRenewedForEver(t *testing.T) {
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
		run(link, 15)
		noCheck(t, home.doctor(), LevelWarn, "pairing")
		next := home.linkWith(LinkOptions{GroupUses: 20})
		run(link, 5)
		link = next
	}
	home.wantPeers()
	testkit.Equal(t, "departures", home.count("audit WHERE event = 'peer.left'"), jobs)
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
