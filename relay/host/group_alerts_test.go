package host

import (
	"fmt"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// openAlerts returns the subjects of the owner's open mail.
func (h *testHost) openAlerts() (subjects []string) {
	for _, m := range testkit.Must(h.Inbox(h.w.t.Context(), "owner", "", false, 1000)) {
		subjects = append(subjects, m.Subject)
	}
	return subjects
}

// runJob has a new host join with link and leave again, while the other hosts run.
func runJob(name string, link wire.Link, running ...*testHost) {
	job := running[0].w.host(name)
	job.useLink(link)
	runRounds(append(running, job)...)
	job.wantLeave(false, EnrolmentEnded)
	runRounds(running...)
}

func TestJobsLeaveOneOpenAlert(t *testing.T) {
	home, ann, bob := newGroup(t)
	link := home.linkWith(LinkOptions{GroupUses: 3})
	for i := range 3 {
		runJob(fmt.Sprint("job-", i), link, home, ann)
	}
	runRounds(bob, home)
	wantGroup(home, ann, bob)
	testkit.EqualSlices(t, "at a member", ann.openAlerts(), nil)
	testkit.EqualSlices(t, "at a member that was offline", bob.openAlerts(), nil)
	testkit.EqualSlices(t, "closed alerts", ann.alerts("owner"), []string{"job-0 has left", "job-1 has left", "job-2 has left"})
	testkit.EqualSlices(t, "at the introducer", home.openAlerts(), []string{"Pairing link: 5 joined, 0 refused"})

	open := testkit.Must(home.Inbox(t.Context(), "owner", "", false, 1))[0]
	body := testkit.Must(home.Read(t.Context(), "owner", open.ID)).Body
	for _, text := range []string{describeHost("ann", ann.Key()), describeHost("bob", bob.Key()), "job-2", "2 more hosts"} {
		testkit.Contains(t, "the alert", body, text)
	}
	runJob("job-3", home.linkWith(LinkOptions{GroupUses: 1}), home)
	testkit.EqualSlices(t, "after the owner has read it", home.openAlerts(), []string{open.Subject, "Pairing link: 1 joined, 0 refused"})
	var all strings.Builder
	for _, m := range testkit.Must(home.Inbox(t.Context(), "owner", "", true, 100)) {
		all.WriteString(testkit.Must(home.Read(t.Context(), "owner", m.ID)).Body)
	}
	testkit.Contains(t, "the replaced alerts", all.String(), ") joined.\njob-0 (")
}

func TestLastingPeersDepartureStillAlerts(t *testing.T) {
	home, ann, bob := newGroup(t)
	friend := home.w.host("friend")
	friend.useLink(ann.link())
	runRounds(ann, friend)
	friend.wantLeave(false, EnrolmentEnded)
	home.wantLeave(false, EnrolmentEnded)
	runRounds(ann)
	home.w.clock.Advance(simDay)
	bob.wantLeave(false, EnrolmentEnded)
	runRounds(ann)
	testkit.EqualSlices(t, "alerts", ann.openAlerts(), []string{"friend has left", "home has left", "bob has left"})
}
