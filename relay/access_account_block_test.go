package relay_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func (r *rig) blockAccount(account string) {
	r.t.Helper()
	testkit.Equal(r.t, "block "+account, testkit.Must(r.Relay.BlockAccount(r.t.Context(), account, operator)), true)
}

func TestBlockAccount(t *testing.T) {
	t.Parallel()
	bubble(t, "every way in", func(t *testing.T) {
		r := newRig(t, withAccounts)
		ann, bob := r.Enrol("ann", "acme"), r.Enrol("bob", "other")
		waiting, verified := r.poll(t.Context(), ann, relay.PullQuery{}), r.caller(ann)
		r.blockAccount("acme")
		_, err := waiting.wantResult("long poll", 0)
		testkit.Contains(t, "reason", refused(t, "long poll", err, relay.Unauthorized, "DENIED").Text, operator.Reason)
		_, err = r.Relay.Push(t.Context(), verified, []wire.PushItem{relaytest.Mail(ann, bob)})
		refused(t, "push that was verified earlier", err, relay.Unauthorized, "DENIED")
		refused(t, "new key", r.TryEnrol(wiretest.NewHost("new"), "", "acme"), relay.Forbidden, "DENIED")
		refused(t, "other account", r.TryEnrol(ann, "", "other"), relay.Forbidden, "DENIED")
		refused(t, "no account", r.TryEnrol(ann, ""), relay.Forbidden, "DENIED")
		_, err = r.rotate(ann, wiretest.NewHost("ann"))
		refused(t, "rotation from it", err, relay.BadRequest, "DENIED")
		_, err = r.rotate(r.Enrol("ann", "other"), ann)
		refused(t, "rotation to it", err, relay.BadRequest, "DENIED")

		r.pushed(bob, relaytest.Mail(bob, ann), "accepted")
		testkit.Equal(t, "unblocked", testkit.Must(r.Relay.UnblockAccount(t.Context(), "acme", operator)), true)
		testkit.Equal(t, "waiting mail", len(r.pull(ann, relay.PullQuery{}).Items), 1)
	})
}

func TestAccountNamedLikeAKey(t *testing.T) {
	t.Parallel()
	r := newRig(t, withAccounts)
	decoy := r.Enrol("decoy")
	ann := r.Enrol("ann", decoy.Pub().String())
	r.blockAccount(decoy.Pub().String())
	r.rotated(decoy)
	_, err := r.authenticate(ann)
	refused(t, "request", err, relay.Unauthorized, "DENIED")
}

func TestBadAccountNames(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for _, name := range []string{"", "a\nb", "\x1b[2J", "\xff", strings.Repeat("a", 201)} {
		if _, err := r.Relay.BlockAccount(t.Context(), name, operator); !errors.Is(err, relay.ErrBadAction) {
			t.Errorf("%q: got %v; want a bad request", name, err)
		}
	}
}
