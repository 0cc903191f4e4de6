package host

import (
	"errors"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// newPendingJob returns a host that has used a link to home's group, and has no reply yet.
func (h *testHost) newPendingJob() *testHost {
	job := h.w.host("job")
	job.useLink(h.linkWith(LinkOptions{GroupUses: 1}))
	return job
}

func TestSendFailsWithoutTheMemberList(t *testing.T) {
	home, _, _ := newGroup(t)
	job, ctx := home.newPendingJob(), t.Context()
	testkit.NoError(t, job.AddMailbox(ctx, "builder", nil))
	const missing = "no member list has arrived from home"
	check := func() {
		t.Helper()
		for to, dependsOnList := range map[string]bool{"role:review": true, "*": true, "reviewer": true, "builder": false, "owner@home": false} {
			before := job.count("messages")
			_, err := job.Send(ctx, Draft{To: []string{"builder", to}, Subject: "s"})
			testkit.Equal(t, "a refusal of "+to, errors.Is(err, ErrNoMemberList), dependsOnList)
			testkit.Equal(t, "nothing is stored for "+to, job.count("messages") == before, dependsOnList)
			warnings := testkit.Must(job.Send(ctx, Draft{To: []string{to}, Subject: "s", KnownHostsOnly: true})).Warnings
			testkit.Equal(t, "a warning for "+to, strings.Contains(strings.Join(warnings, "\n"), missing), dependsOnList)
			testkit.Equal(t, "a wait for "+to, job.WaitForMembers(ctx, []string{to}, afterEachCheck(job)) != nil, dependsOnList)
		}
		_, err := job.Send(ctx, Draft{To: []string{"reviewer@ann"}, Subject: "s"})
		testkit.ErrorIs(t, "mail for a member", err, ErrNoPeer)
		testkit.Contains(t, "its error", err.Error(), missing)
		testkit.ErrorIs(t, "a wait for a member", job.WaitForMembers(ctx, []string{"reviewer@ann"}, afterEachCheck(job)), ErrNoMail)
	}
	check()

	home.tick()
	home.w.relay.changeMailOf(home, relay.MailHold) // the list
	job.tick()
	testkit.Equal(t, "groups", len(job.groups().Joined), 1)
	check()
}

func TestWaitForMembersCompletesTheJoin(t *testing.T) {
	home, _, _ := newGroup(t)
	job, to := home.newPendingJob(), []string{"role:review"}
	testkit.NoError(t, job.WaitForMembers(t.Context(), to, afterEachCheck(job, func() { runRounds(home, job) })))
	s := testkit.Must(job.Send(t.Context(), Draft{To: to, Subject: "s"}))
	testkit.EqualSlices(t, "hosts", s.Hosts, []string{"ann", "bob", "home"})
	testkit.EqualSlices(t, "warnings", s.Warnings, nil)
}

// Without the error, the message would go to the host's other peers, and count as sent.
func TestWaitForMembersFailsIfTheJoinIsRefused(t *testing.T) {
	home, _, _ := newGroup(t)
	job := home.newPendingJob()
	pair(job, home.w.host("friend"), false)
	_, _, err := home.CancelPairing(t.Context())
	testkit.NoError(t, err)
	err = job.WaitForMembers(t.Context(), []string{"role:review"}, afterEachCheck(job, func() { runRounds(home, job) }))
	testkit.ErrorIs(t, "the wait", err, ErrLinkRefused)
}
