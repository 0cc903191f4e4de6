package host

import (
	"errors"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestNewMailboxIsFlaggedUntilUsed(t *testing.T) {
	for name, use := range map[string]func(h *testHost, id string){
		"read":  func(h *testHost, id string) { testkit.Must(h.Read(h.w.t.Context(), "reviewer", id)) },
		"added": func(h *testHost, _ string) { testkit.NoError(h.w.t, h.AddMailbox(h.w.t.Context(), "reviewer", nil)) },
		"sender": func(h *testHost, _ string) {
			testkit.Must(h.Send(h.w.t.Context(), Draft{From: "reviewer", To: []string{"owner"}, Subject: "s"}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			alpha, beta := relayOnlyPair(newWorld(t))
			deliver := func(to string) (id string, flagged bool) {
				id = alpha.sendBytes(1, to).ID
				runRounds(alpha, beta)
				return id, testkit.Must(alpha.SentMail(t.Context(), id)).Confirmations[0].NewMailbox
			}
			_, flagged := deliver("owner@beta")
			testkit.Equal(t, "mail for owner flagged", flagged, false)
			id, flagged := deliver("reviewer@beta")
			testkit.Equal(t, "second message for a new mailbox flagged", flagged, true)
			hasCheck(t, beta.doctor(), LevelWarn, "mailboxes", "reviewer")

			use(beta, id)
			_, flagged = deliver("reviewer@beta")
			testkit.Equal(t, "flagged after use", flagged, false)
			noCheck(t, beta.doctor(), LevelWarn, "mailboxes")
		})
	}
}

func TestRemoveMailboxLosesNoOpenMail(t *testing.T) {
	alpha, beta := relayOnlyPair(newWorld(t))
	ctx := t.Context()
	only, both := alpha.sendBytes(1, "reviwer@beta").ID, alpha.sendBytes(1, "reviwer@beta", "reviewer@beta").ID
	runRounds(alpha, beta)
	before := dumpDatabase(beta)
	for _, c := range []struct {
		name, moveTo string
		want         error
	}{
		{"reviwer", "", ErrMailboxInUse},
		{"reviwer", "reviwer", ErrMailboxInUse},
		{"owner", "reviewer", ErrMailboxInUse},
		{"reviwer", "nobody", ErrNoMailbox},
		{"nobody", "", ErrNoMailbox},
	} {
		if _, err := beta.RemoveMailbox(ctx, c.name, c.moveTo); !errors.Is(err, c.want) {
			t.Errorf("%s to %q: got %v; want %v", c.name, c.moveTo, err, c.want)
		}
	}
	testkit.Equal(t, "host.db after the refusals", dumpDatabase(beta), before)

	testkit.Equal(t, "moved", testkit.Must(beta.RemoveMailbox(ctx, "reviwer", "reviewer")), 2)
	inbox := testkit.Must(beta.Inbox(ctx, "reviewer", "", false, 10))
	testkit.Equal(t, "after the first message", inbox[1].ID+" "+inbox[2].ID, both+" "+only)
	for _, m := range inbox {
		testkit.Must(beta.Ack(ctx, "reviewer", m.ID, "", ""))
	}
	testkit.Equal(t, "acked messages removed", testkit.Must(beta.RemoveMailbox(ctx, "reviewer", "")), 3)
	testkit.Equal(t, "mailboxes", len(testkit.Must(beta.Mailboxes(ctx))), 1)
	noCheck(t, beta.doctor(), LevelWarn, "mailboxes")
	runRounds(beta, alpha)
	c := testkit.Must(alpha.SentMail(ctx, only)).Confirmations[0]
	testkit.Equal(t, "receipt for moved mail", c.Recipient+" "+c.State, "reviewer@beta acked")

	// A resent message is still a duplicate, and does not bring the mailbox back.
	alpha.sql("INSERT INTO outbox (msg, fold, queued_at, next_at) VALUES (?, 'beta', ?2, ?2)", only, alpha.now().UnixMilli())
	alpha.sql("UPDATE peers SET addr = ?, lan_failures = 0, lan_bad = 0", beta.addr)
	alpha.lan.off.Store(false)
	testkit.Equal(t, "resent", testkit.Must(alpha.Once(ctx)).LAN.Sent, 1)
	testkit.Equal(t, "mailboxes after a duplicate", len(testkit.Must(beta.Mailboxes(ctx))), 1)
}

// An agent that reads with a cursor must see moved mail, and other mailboxes must not see it again.
func TestMovedMailFollowsEveryEarlierMessage(t *testing.T) {
	h, ctx := newWorld(t).host("alpha"), t.Context()
	listAfter := func(mailbox, id string) string {
		var subjects []string
		for page := testkit.Must(h.Inbox(ctx, mailbox, id, false, 1)); len(page) > 0 && len(subjects) < 10; {
			subjects = append(subjects, page[0].Subject)
			page = testkit.Must(h.Inbox(ctx, mailbox, page[0].ID, false, 1))
		}
		return strings.Join(subjects, " ")
	}
	send := func(subject string, to ...string) string {
		return testkit.Must(h.Send(ctx, Draft{From: "builder", To: to, Subject: subject})).ID
	}
	for _, name := range []string{"reviwer", "reviewer"} {
		testkit.NoError(t, h.AddMailbox(ctx, name, nil))
	}
	first := send("first", "reviwer", "owner")
	send("second", "reviwer")
	seen := send("seen", "reviewer", "owner")
	testkit.Must(h.RemoveMailbox(ctx, "reviwer", "reviewer"))
	send("later", "reviewer")
	testkit.Equal(t, "reviewer's mail", listAfter("reviewer", seen), "first second later")
	testkit.Equal(t, "owner's mail", listAfter("owner", first), "seen")
}
