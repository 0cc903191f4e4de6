package host

import (
	"errors"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestBareNameOfAHost(t *testing.T) {
	ctx := t.Context()
	send := func(h *testHost, from, to string) {
		testkit.Must(h.Send(ctx, Draft{From: from, To: []string{to}, Subject: "s"}))
	}
	for _, tt := range []struct {
		name    string
		prepare func(alpha, beta *testHost)
		refused bool
	}{
		{"no mailbox has it", func(_, _ *testHost) {}, true},
		{"another mailbox has sent mail", func(_, beta *testHost) { send(beta, "beta2", "owner@alpha") }, true},
		{"mail has only just created the mailbox", func(alpha, _ *testHost) { send(alpha, "", "beta@beta") }, true},
		{"a local mailbox has it", func(alpha, _ *testHost) { testkit.NoError(t, alpha.AddMailbox(ctx, "beta", nil)) }, false},
		{"the mailbox has sent mail", func(_, beta *testHost) { send(beta, "beta", "owner@alpha") }, false},
		{"the mailbox has sent a receipt", func(alpha, beta *testHost) {
			testkit.NoError(t, beta.AddMailbox(ctx, "beta", nil))
			send(alpha, "", "*")
		}, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			alpha, beta := relayOnlyPair(newWorld(t))
			tt.prepare(alpha, beta)
			runRounds(alpha, beta)
			before := alpha.count("messages")
			_, err := alpha.Send(ctx, Draft{To: []string{"owner", "beta"}, Subject: "s"})
			testkit.Equal(t, "refused", errors.Is(err, ErrBadMail), tt.refused)
			testkit.Equal(t, "nothing is stored", alpha.count("messages") == before, tt.refused)
		})
	}
}
