package tui

import (
	"context"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
)

// accountPerHost is an authority that names each account after its host.
type accountPerHost struct{}

func (accountPerHost) Authorize(_ context.Context, a relay.Applicant) (relay.Grant, error) {
	return relay.Grant{OK: true, By: "test", Account: a.Name + "-inc"}, nil
}

func TestAccountsScreen(t *testing.T) {
	t.Parallel()
	r := newRealRelayWith(t, func(o *relay.Options) { o.Authority = accountPerHost{} })
	ann, bob := r.enrol("ann"), r.enrol("bob")
	r.sendMessage(bob, ann)
	r.command("accounts").sees("ann-inc", "bob-inc", "active", "b block").lacks("u unblock").fits()
	r.press("b").sees("Block this account?", "1 host, 1 item queued").types("unpaid").press("enter", "y").sees("account ann-inc is blocked", "u unblock")
	r.press("1").command("enrolments ann").sees("blocked").command("accounts")
	r.press("enter").sees("unpaid", "1 live").fits().press("u").types("paid").press("enter", "y").sees("active").press("esc")

	r.press("x").types("closed").press("enter", "y", "enter").sees("Purge this account permanently?").fits()
	r.press("backspace").types("ann-inc").press("enter").sees("account ann-inc is purged", "1 expiry notice sent", "no listed backup").fits()
	r.press("esc").sees("purged").lacks("x purge").press("enter").sees("closed", "a purge also keeps")

	newDriver(t, admin.ReadOnly(r.local), readOnly).command("accounts bob").sees("bob-inc").lacks("b block").lacks("x purge")
}

func TestForgetIdleHosts(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	ann, bob, _ := r.enrol("ann"), r.enrol("bob"), r.enrol("cay")
	r.advance(10 * 24 * time.Hour)
	r.sendMessage(ann, bob)
	r.command("enrolments").press("n").sees("not seen for 7d", "f forget", "bob", "cay").lacks("ann")
	r.press(" ", " ", "f").sees("Forget 2 hosts?").fits().types("idle").press("enter", "y")
	r.sees("forgot 1 of 2 hosts", "skipped bob: its queue has mail").fits().press("esc").lacks("cay")
	r.press("n").sees("idle for 30 days")

	newDriver(t, admin.ReadOnly(r.local), readOnly).command("enrolments").press("f").lacks("Forget").sees("read-only")
}
