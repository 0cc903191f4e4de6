package host

import (
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// runFor runs h twice a day.
func (h *testHost) runFor(days int) {
	for range 2 * days {
		h.w.clock.Advance(12 * time.Hour)
		h.tick()
	}
}

func TestUnansweredListIsNotRepeatedForEver(t *testing.T) {
	home, ann, bob := newGroup(t)
	home.remove(bob)
	home.runFor(6)
	testkit.Equal(t, "lists at the relay", home.w.relay.queued(ann), 5)
	hasCheck(t, home.doctor(), LevelWarn, "group", "its removal is not confirmed yet by ann")

	home.w.relay.changeMailOf(home, relay.MailHold) // the member gets none of them, as if they had expired
	runRounds(ann, home)
	wantGroup(home, ann)
	testkit.Equal(t, "warnings", len(checksOf(home.doctor(), LevelWarn, "group")), 0)
}

// changeListQuickly adds a member n times, a second apart.
func (h *testHost) changeListQuickly(n int) (added []*testHost) {
	link := h.linkWith(LinkOptions{GroupUses: n})
	for i := range n {
		added = append(added, h.w.host(fmt.Sprint("m", i)))
		added[i].useLink(link)
		h.w.clock.Advance(time.Second)
		h.tick()
	}
	return added
}

func TestSilentMemberGetsFewLists(t *testing.T) {
	for name, catchUp := range map[string]func(home, ann, bob *testHost){
		"the newest list follows later": func(home, ann, _ *testHost) {
			home.w.clock.Advance(time.Minute)
			home.tick()
			ann.tick()
		},
		"it responds": func(home, ann, _ *testHost) {
			for _, h := range []*testHost{ann, home, ann} {
				testkit.Must(h.Once(h.w.t.Context()))
			}
		},
		"a removal is sent at once": func(home, ann, bob *testHost) {
			home.remove(bob)
			testkit.EqualSlices(home.w.t, "unsent", testkit.Must(home.SendGroupList(home.w.t.Context())), nil)
			ann.tick()
		},
	} {
		t.Run(name, func(t *testing.T) {
			home, ann, bob := newGroup(t)
			home.changeListQuickly(7)
			testkit.Equal(t, "lists at the relay", home.w.relay.queued(ann), 5)
			catchUp(home, ann, bob)
			testkit.Equal(t, "the member's list", ann.groups().Joined[0].List.Number, home.groups().Own.Number)
		})
	}
}
