package host

import (
	"errors"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestReplyKeepsTheThread(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	ctx := t.Context()
	id := alpha.send(beta, "Ready")
	runRounds(alpha, beta)
	answer := testkit.Must(beta.reply(ctx, "reviewer", id, StateRead, Draft{Body: "merged", To: []string{"*"}, From: "other"})).ID
	runRounds(beta, alpha)
	testkit.Equal(t, "state of the original", testkit.Must(alpha.SentMail(ctx, id)).Confirmations[0].State, StateRead)
	m := testkit.Must(alpha.Read(ctx, "builder", answer))
	testkit.Equal(t, "reply", strings.Join([]string{m.From, m.To[0], m.Thread, m.ReplyTo, m.Kind, m.Subject, m.Body}, "|"),
		"reviewer@beta|builder@alpha|"+id+"|"+id+"|reply|Re: Ready|merged")

	thanks := testkit.Must(alpha.reply(ctx, "builder", answer, StateRead, Draft{Body: "thanks"})).ID
	runRounds(alpha, beta)
	m = testkit.Must(beta.Read(ctx, "reviewer", thanks))
	testkit.Equal(t, "second reply", m.Thread+"|"+m.ReplyTo+"|"+m.Subject, id+"|"+answer+"|Re: Ready")

	long := alpha.send(beta, strings.Repeat("😀", 100))
	runRounds(alpha, beta)
	cut := testkit.Must(beta.SentMail(ctx, testkit.Must(beta.reply(ctx, "reviewer", long, StateRead, Draft{})).ID))
	testkit.Equal(t, "long subject", cut.Subject, "Re: "+strings.Repeat("😀", 98))
}

func TestFailedReplyChangesNothing(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	ctx := t.Context()
	id := testkit.Must(beta.Inbox(ctx, "reviewer", "", false, 1))[0].ID
	testkit.NoError(t, beta.db.Write(ctx, func(t *hostdb.Tx) error { return beta.storeAlert(t, "owner", "s", "b") }))
	alert := testkit.Must(beta.Inbox(ctx, "owner", "", false, 1))[0].ID
	testkit.Must(beta.Remove(ctx, alpha.Name()))
	before := dumpDatabase(beta)
	for _, c := range []struct {
		mailbox, id, body string
		want              error
	}{
		{"owner", id, "", ErrNoMessage},
		{"owner", alert, "", ErrBadMail},
		{"reviewer", id, strings.Repeat("x", wire.MaxPlainBody+1), ErrBadMail},
	} {
		if _, err := beta.reply(ctx, c.mailbox, c.id, StateRead, Draft{Body: c.body}); !errors.Is(err, c.want) {
			t.Errorf("got %v; want %v", err, c.want)
		}
		testkit.ErrorIs(t, "with an ack", errorOf(beta.Agent(c.mailbox).Reply(ctx, c.id, Draft{Body: c.body}, true)), c.want)
	}
	testkit.ErrorIs(t, "to a former peer", errorOf(beta.reply(ctx, "reviewer", id, StateRead, Draft{})), ErrNoPeer)
	testkit.Equal(t, "host.db", dumpDatabase(beta), before)
}
