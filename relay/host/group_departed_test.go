package host

import (
	"fmt"
	"testing"

	"github.com/agentmbx/agentmbx/relay/host/internal/group"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// forgetSerials gives the records of former peers the form that 0.9.0 stored.
func (h *testHost) forgetSerials() {
	h.sql("UPDATE facts SET value = json_remove(value, '$.serial', '$.introducer', '$.left_at') WHERE name GLOB 'former peer *'")
}

func TestRemovalCoversADepartureThatAnOlderVersionSaw(t *testing.T) {
	for name, older := range map[string]func(home, ann *testHost) []*testHost{
		"member":     func(_, ann *testHost) []*testHost { return []*testHost{ann} },
		"introducer": func(home, _ *testHost) []*testHost { return []*testHost{home} },
		"both":       func(home, ann *testHost) []*testHost { return []*testHost{home, ann} },
	} {
		t.Run(name, func(t *testing.T) {
			home, ann, bob := newGroup(t)
			task := bob.assign(ann)
			bob.wantLeave(false, EnrolmentEnded)
			runRounds(home, ann)
			for _, h := range older(home, ann) {
				h.forgetSerials()
			}
			testkit.Equal(t, "removed from the group", home.remove(bob).FromGroup, true)
			testkit.ErrorIs(t, "a second removal", errorOf(home.Remove(t.Context(), "bob")), ErrNoPeer)
			runRounds(home, ann)
			ann.wantOffered()
			ann.wantWithheld(task)

			next := home.w.host("bob") // its departure is no removal
			home.introduce(next)
			runRounds(ann, next)
			later := next.assign(ann)
			next.wantLeave(false, EnrolmentEnded)
			runRounds(home, ann)
			ann.wantOffered(later)
		})
	}
}

func TestRemovalByNameSparesADirectPeer(t *testing.T) {
	home, ann, _ := newGroup(t)
	ownCat, cat := home.w.host("cat"), home.w.host("cat")
	ownCat.useLink(ann.link())
	runRounds(ann, ownCat)
	task := ownCat.assign(ann)
	home.introduce(cat)
	runRounds(ann)
	for _, h := range []*testHost{cat, ownCat} {
		h.wantLeave(false, EnrolmentEnded)
		runRounds(home, ann)
	}
	ann.forgetSerials()
	home.remove(cat)
	runRounds(home, ann)
	ann.wantOffered(task)
}

// The list has space for only the highest removed serials, and an old member's is low.
func TestRemovalCoversAnOldMemberAfterManyJobs(t *testing.T) {
	home, ann, bob := newGroup(t)
	task := bob.assign(ann)
	home.skipSerials(1001)
	bob.wantLeave(false, EnrolmentEnded)
	runRounds(home, ann)
	home.remove(bob)
	runRounds(home, ann)
	ann.wantWithheld(task)
}

// skipSerials changes h's list as if n hosts had joined and left.
func (h *testHost) skipSerials(n int) {
	testkit.NoError(h.w.t, h.db.Write(h.w.t.Context(), func(t *hostdb.Tx) error {
		return h.changeGroups(t, func(g *group.State) error {
			first, serials := g.Reserve(n, t.Now), make([]int64, n)
			for i := range serials {
				serials[i] = first + int64(i)
			}
			g.Own.Remove(serials...)
			return nil
		})
	}))
}

func TestFormerPeersAreBounded(t *testing.T) {
	home, ann, bob := newGroup(t)
	task := bob.assign(ann)
	bob.wantLeave(false, EnrolmentEnded)
	runRounds(home, ann)
	testkit.NoError(t, ann.db.Write(t.Context(), func(tx *hostdb.Tx) error {
		for i := range int64(hostdb.MaxDeparted + 5) {
			testkit.NoError(t, hostdb.FormerPeer{Name: fmt.Sprint("job-", i), Introducer: "home", Serial: 1 + i, LeftAt: tx.Now + i}.Save(tx))
		}
		return hostdb.FormerPeer{Name: "removed"}.Save(tx)
	}))
	runJob("last", home.linkWith(LinkOptions{GroupUses: 1}), home, ann)
	const others = 2 // bob, which has open mail, and the host that was removed
	testkit.Equal(t, "records", len(testkit.Must(ann.db.ReadValue(t.Context(), hostdb.FormerPeers))), hostdb.MaxDeparted+others)
	home.remove(bob)
	runRounds(home, ann)
	ann.wantWithheld(task)
}
