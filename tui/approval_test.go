package tui

import (
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func newApprovalRelay(t *testing.T) *realRelay {
	t.Parallel()
	return newRealRelayWith(t, func(o *relay.Options) { o.RequireApproval = true })
}

// tryEnrol reports whether the relay lets h enrol.
func (r *realRelay) tryEnrol(h *wiretest.Host) bool {
	return r.requestEnrolment(h, "192.0.2.1") == nil
}

func TestPendingScreen(t *testing.T) {
	r := newApprovalRelay(t)
	a, b, ahead := wiretest.NewHost("laptop"), wiretest.NewHost("laptop"), wiretest.NewHost("server")
	if r.tryEnrol(a) || r.tryEnrol(b) {
		t.Fatal("an unknown host enrolled")
	}
	r.showTab(0).sees("2 waiting (w)")
	r.resize(60, 16)
	r.press("w").sees(a.Pub().Fingerprint(), b.Pub().Fingerprint(), "name in use").fits()
	r.press("enter").sees("192.0.2.1", "another host has this name").fits().press("esc")
	r.press(" ", " ", "x").sees("Reject 2 hosts?", a.Pub().Fingerprint()).fits().types("not ours").press("enter", "y").sees("rejected 2 hosts", "no hosts")
	r.press("o").sees("not ours").press("/").types(a.Pub().Fingerprint()).press("enter", "a").types("ours after all").press("enter", "y")
	r.press("n").types(ahead.Pub().String()).press("enter").types("new").press("enter", "y")
	if !r.tryEnrol(a) || r.tryEnrol(b) || !r.tryEnrol(ahead) {
		t.Error("the relay does not follow the decisions")
	}
}

func TestInvitesScreen(t *testing.T) {
	r := newApprovalRelay(t)
	r.resize(60, 16)
	r.command("invites").sees("no invites")
	r.press("n").types("0").press("enter", "enter").types("runners").press("enter", "y").sees("expected a number from 1 to 10000")
	r.types("3").press("enter").types("7d").press("enter", "enter", "y").sees("shown only once").fits()
	_, rest, _ := strings.Cut(r.view(), wire.InvitePrefix)
	invite, err := wire.ParseInvite(wire.InvitePrefix + rest[:min(len(rest), 48)])
	if err != nil {
		t.Fatalf("the token is not on one line:\n%s", r.view())
	}
	r.press("esc").sees(invite.ID(), "0/3", "runners").lacks(wire.InvitePrefix).fits()
	r.press("x").types("leaked").press("enter", "y").sees("revoked invite " + invite.ID()).lacks("x revoke")
}

func TestInvitesScreenCreatesAnInviteForJobs(t *testing.T) {
	r := newApprovalRelay(t)
	r.resize(60, 16)
	r.command("invites").press("n").sees("For a pipeline").fits()
	r.types("jobs").press("enter").types("366d").press("enter").types("nightly").press("enter", "y").sees("expected 1s to 365d")
	r.press("esc", "n").types("Jobs").press("enter").types("365d").press("enter").types("nightly").press("enter", "y").sees("pair --jobs 5 --invite -").fits()
	invites, err := r.local.Invites(t.Context(), admin.Paging{Limit: 10})
	if err != nil || len(invites.Items) != 1 || !invites.Items[0].Jobs {
		t.Fatalf("got %+v, %v; want one invite for jobs", invites.Items, err)
	}
	r.press("esc").inOrder(invites.Items[0].ID, "open", "jobs").lacks("0/0").fits()
	r.press("x").types("leaked").press("enter", "y").sees("revoked invite " + invites.Items[0].ID)
}

func TestApprovalScreensWhenReadOnly(t *testing.T) {
	r := newApprovalRelay(t)
	r.tryEnrol(wiretest.NewHost("laptop"))
	s := newDriver(t, admin.ReadOnly(r.local), readOnly)
	s.command("pending").sees("laptop").lacks("a approve").lacks("x reject").press("a").lacks("Approve 1 host?")
	s.command("invites").sees("no invites").lacks("n create")
}

func TestCommandLineFindsPendingHosts(t *testing.T) {
	r := newApprovalRelay(t)
	waits, enrolled := wiretest.NewHost("ci1"), wiretest.NewHost("ci10")
	if _, err := r.relay.Approve(t.Context(), []wire.PublicKey{enrolled.Pub()}, nil, relay.Action{Actor: "ann"}); err != nil || !r.tryEnrol(enrolled) || r.tryEnrol(waits) {
		t.Fatalf("expected one enrolled and one pending host: %v", err)
	}
	fp := waits.Pub().Fingerprint()
	for _, text := range []string{"CI1", fp, fp[:9], strings.ReplaceAll(fp, "-", ""), waits.Pub().String()} {
		r.press("1").command(text).sees("[Pending]", fp, "a approve")
	}
	for _, text := range []string{"ci10", "ci"} {
		r.press("1").command(text).sees(enrolled.Pub().Fingerprint()).lacks("[Pending]")
	}
}

func TestInviteIsALinkForJoin(t *testing.T) {
	t.Parallel()
	r := newRealRelayWith(t, func(o *relay.Options) { o.RequireApproval = true }, func(o *service.Options) { o.PublicURL = "https://relay.example" })
	var copied string
	s := newDriver(t, r.local, copyTo(&copied)).command("invites").press("n").sees("default 1", "default 24h")
	s.press("enter", "enter", "enter", "y").sees("run agentmbx join").fits().press("y")
	if shown := strings.ReplaceAll(s.view(), "\n", ""); !strings.HasPrefix(copied, wire.LinkPrefix) || !strings.Contains(shown, copied) {
		t.Errorf("copied %q; want the link in\n%s", copied, s.view())
	}
}
