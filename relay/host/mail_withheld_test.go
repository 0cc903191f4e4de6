package host

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// assign delivers a task to another host's reviewer mailbox.
func (h *testHost) assign(to *testHost) string {
	id := h.send(to, "task")
	runRounds(h, to)
	testkit.Equal(h.w.t, "copies of the task", to.copiesOf(id), 1)
	return id
}

// wantOffered checks that each way to find work in the reviewer mailbox finds exactly these messages.
func (h *testHost) wantOffered(ids ...string) {
	t, a := h.w.t, h.Agent("reviewer")
	t.Helper()
	claimed := testkit.Must(a.Inbox(t.Context(), InboxQuery{Limit: 99, Lease: time.Minute}))
	testkit.EqualSlices(t, "claimed at "+h.Name(), messageIDs(claimed), ids)
	testkit.NoError(t, a.Unclaim(t.Context(), claimed.Messages...))
	testkit.EqualSlices(t, "listed", messageIDs(testkit.Must(a.Inbox(t.Context(), InboxQuery{Limit: 99}))), ids)
	testkit.Equal(t, "open", testkit.Must(a.Status(t.Context())).Mailboxes[0].Open, int64(len(ids)))
	testkit.Equal(t, "has open mail", slices.Contains(testkit.Must(h.MailboxesWithOpenMail(t.Context())), "reviewer"), len(ids) > 0)
}

// wantWithheld checks that the owner got one alert, and can find and read the message.
func (h *testHost) wantWithheld(id string) {
	t, a := h.w.t, h.Agent("reviewer")
	t.Helper()
	testkit.EqualSlices(t, "withheld", messageIDs(testkit.Must(a.Inbox(t.Context(), InboxQuery{Limit: 99, Withheld: true}))), []string{id})
	testkit.ErrorIs(t, "next in its thread", errorOf(a.Next(t.Context(), NextQuery{Thread: id})), ErrNoMail)
	testkit.Equal(t, "marked", testkit.Must(a.Read(t.Context(), id)).SenderRemoved, true)
	testkit.Equal(t, "alerts", strings.Count(strings.Join(h.alerts("owner"), "\n"), "Withheld: "), 1)
}

func (h *testHost) wantReplyOnlyAcks(id string) {
	t, a := h.w.t, h.Agent("reviewer")
	t.Helper()
	for range 2 {
		s := testkit.Must(a.Reply(t.Context(), id, Draft{Body: "done"}, true))
		testkit.Contains(t, "warning", strings.Join(s.Warnings, "\n"), "no reply was sent")
	}
	testkit.Equal(t, "state", testkit.Must(a.Read(t.Context(), id)).State, StateAcked)
	testkit.Equal(t, "queued", h.outbox(), 0)
}

func TestRemovedMembersMailIsWithheld(t *testing.T) {
	for name, end := range map[string]func(home, ann, bob *testHost) (successor *testHost){
		"replaced": func(home, _, bob *testHost) *testHost { return home.replace(bob) },
		"removed, and joins again": func(home, ann, bob *testHost) *testHost {
			home.remove(bob)
			runRounds(home, ann)
			home.introduce(bob)
			return bob
		},
		"leaves, and is then removed": func(home, ann, bob *testHost) *testHost {
			testkit.Must(bob.Leave(bob.w.t.Context(), false))
			runRounds(home, ann)
			home.remove(bob)
			return home.replace(bob)
		},
		"is removed before its notice arrives": func(home, _, bob *testHost) *testHost {
			testkit.Must(bob.Leave(bob.w.t.Context(), false))
			home.remove(bob)
			return home.replace(bob)
		},
	} {
		t.Run(name, func(t *testing.T) {
			home, ann, bob := newGroup(t)
			tasks := []string{bob.assign(home), bob.assign(ann)}
			bob.rotate()
			runRounds(bob, home, ann)
			wantGroup(bob, home, ann)
			next := end(home, ann, bob)
			runRounds(home, ann, next)
			for i, h := range []*testHost{home, ann} {
				h.wantOffered(next.assign(h))
				h.wantWithheld(tasks[i])
				if next != bob {
					h.wantReplyOnlyAcks(tasks[i])
				}
			}
		})
	}
}

func TestLeavingWithholdsNoMail(t *testing.T) {
	home, ann, bob := newGroup(t)
	tasks := map[*testHost]string{home: bob.assign(home), ann: bob.assign(ann), bob: ann.assign(bob)}
	testkit.Must(bob.Leave(t.Context(), false))
	runRounds(home, ann)
	for h, task := range tasks {
		h.wantOffered(task)
		h.sql("DELETE FROM facts WHERE name = 'removals applied'") // as after an upgrade
		h.wantOffered(task)
		testkit.ErrorIs(t, "a reply without an ack", errorOf(h.reply(t.Context(), "reviewer", task, StateRead, Draft{})), ErrNoPeer)
		h.wantReplyOnlyAcks(task)
	}
}

func TestPeerThatUnpairedCanStillBeRemoved(t *testing.T) {
	alpha, beta := newWorld(t).pairedHosts(true)
	task := beta.assign(alpha)
	beta.remove(alpha)
	alpha.wantPeers()
	alpha.wantOffered(task)
	testkit.Equal(t, "withheld", alpha.remove(beta).Withheld, 1)
	alpha.wantOffered()
	testkit.ErrorIs(t, "a second removal", errorOf(alpha.Remove(t.Context(), "beta")), ErrNoPeer)
}

func TestRemovedHostsReplyEndsNoWait(t *testing.T) {
	alpha, beta := newWorld(t).pairedHosts(true)
	task := alpha.assign(beta)
	testkit.Must(beta.reply(t.Context(), "reviewer", task, StateRead, Draft{}))
	runRounds(beta, alpha)
	testkit.Equal(t, "withheld", alpha.remove(beta).Withheld, 1)
	testkit.ErrorIs(t, "wait", errorOf(alpha.Agent("builder").WaitForReply(t.Context(), task, Wait{Timeout: time.Nanosecond})), ErrUnanswerable)
}

func TestOlderVersionsRemovalWithholdsMail(t *testing.T) {
	for _, event := range []string{"peer.removed", "peer.replaced", "peer.delisted", "trimmed"} {
		t.Run(event, func(t *testing.T) {
			w := newWorld(t)
			alpha, lost, next := w.host("alpha"), w.host("Beta"), w.host("beta")
			pair(alpha, lost, true)
			task := lost.assign(alpha)
			testkit.NoError(t, alpha.db.Write(t.Context(), func(tx *hostdb.Tx) error {
				testkit.NoError(t, hostdb.DeletePeer(tx, "beta"))
				return hostdb.Audit(tx, event, "Beta "+lost.Key().Fingerprint())
			}))
			alpha.sql("DELETE FROM audit WHERE id <= (SELECT id FROM audit WHERE event = 'trimmed')")
			pair(alpha, next, true)
			later := next.send(alpha, "from the new machine")
			runRounds(next)
			alpha.wantOffered(later)
			alpha.wantWithheld(task)
		})
	}
}

func TestDoctorNamesAFormerIntroducersPeers(t *testing.T) {
	home, ann, bob := newGroup(t)
	ann.remove(home)
	bob.remove(home)
	hasCheck(t, ann.doctor(), LevelWarn, "group", "former introducer", "bob")
	next := home.w.host("home")
	next.introduce(ann)
	hasCheck(t, ann.doctor(), LevelWarn, "group", "former introducer", "bob")
	next.introduce(bob)
	runRounds(ann)
	testkit.Equal(t, "warnings once it is listed", len(checksOf(ann.doctor(), LevelWarn, "group")), 0)
}
