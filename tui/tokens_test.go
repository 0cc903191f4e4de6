package tui

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestTokensAreCreatedAndRevoked(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	create := func(s *driver, name, access, expires string) *driver {
		return s.press("n").types(name).press("enter").types(access).press("enter").types(expires).press("enter").fits().press("y")
	}
	s := r.command("tokens").sees("no tokens")
	create(s, "ops", "root", "").sees("access: ", "Create an admin token?").press("esc")
	create(s, "ops", "", "2001-01-01").sees("must be in the future").press("esc").sees("no tokens")
	create(s, "ops", "Full", "never").press("enter").sees(admin.TokenPrefix, "only once").press("esc").lacks(admin.TokenPrefix)
	s.inOrder("ops", "full", "active", "never", "never")
	create(s, "ops", "", "").sees("✗").lacks("only once")

	holder := newDriver(t, r.local, func(o *Options) { o.Actor = "token:ops tcp:192.0.2.7 tui:root" }).command("tokens")
	create(holder, "oncall", "", "7d").press("esc").inOrder("▸  oncall", "read-only", "active", "in 7d00h", "token:ops").fits()
	newDriver(t, admin.ReadOnly(r.local)).command("tokens").sees("oncall").press("x").lacks("Revoke")

	s.press("K").sees("keep what it created", "work: oncall").press("up").types("renewed").press("enter").types("ops").press("enter").sees("still work: oncall")
	s.press("esc").sees("revoked").press("K").lacks("Revoke token").press("l").sees("token:ops", "token-create")
	s.command("tokens oncall").press("x").sees("optional").press("enter").types("oncall").press("enter").sees("revoked token oncall")
}

func TestTokenIsRevokedWithWhatItCreated(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	holder := admin.Action{Actor: "token:oncall tcp:192.0.2.7 cli:root"}
	testkit.Must(r.local.CreateToken(t.Context(), admin.CreateTokenAction{Action: admin.Action{Actor: "cli:root"}, Name: "oncall"}))
	r.advance(time.Second)
	testkit.Must(r.local.CreateToken(t.Context(), admin.CreateTokenAction{Action: holder, Name: "second"}))
	invite := testkit.Must(r.local.CreateInvite(t.Context(), admin.CreateInviteAction{Action: holder, Uses: 2, ExpiresIn: 3600})).Invite
	s := r.command("tokens").press("down", "x").inOrder("Revoke token oncall", "This also revokes", "second", invite.ID).fits()
	s.types("oncall").press("enter").sees("Also revoked", "second", invite.ID)
	s.press("esc").lacks("active")
}

func TestStolenTokenIsRevokedWithItsDescendants(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	for _, a := range []admin.CreateTokenAction{
		{Action: admin.Action{Actor: "cli:root"}, Name: "laptop"},
		{Action: admin.Action{Actor: "token:laptop tcp:192.0.2.7 cli:root"}, Name: "helper"},
	} {
		testkit.Must(r.local.CreateToken(t.Context(), a))
		r.advance(time.Second)
	}
	s := newDriver(t, r.local, func(o *Options) { o.Actor = "token:helper tcp:192.0.2.7 tui:root" }).command("tokens")
	s.press("down", "X").inOrder("Revoke stolen token laptop", "This ends the token that you are using", "This also revokes", "helper").fits()
	s.types("laptop").press("enter").sees("Also revoked", "helper")
	s.press("esc").lacks("active")
}
