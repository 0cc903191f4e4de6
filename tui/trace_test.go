package tui

import (
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestTraceScreen(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	id := r.sendMessage(alpha, beta)
	r.command(strings.ToLower(id)).sees("The message is queued at position 1 for beta", "queued: position 1", alpha.Pub().Fingerprint()).fits()
	_, last := r.pull(beta, 0)
	r.ack(beta, last)
	r.press("r").sees("The message was fetched by beta").lacks("queued:")
	r.command("trace "+id[:12]).sees("The full ID is "+id, "was fetched by beta").lacks("acked").fits()
	for _, word := range []string{"acked", "fetched"} {
		r.command("trace since:1h " + word).sees(id)
	}
	other := r.sendMessage(alpha, beta)
	r.command("trace "+id[:2]).sees("several messages match", id, other).fits()
	r.command("trace").sees("Press : and enter a message ID").fits()
	r.command("trace nonsense").sees("no record of this ID").fits()
}

func TestRejectionsScreen(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	alpha := r.enrol("alpha")
	r.command("rejections").sees("no rejections").fits()
	from, err := r.authenticate(alpha)
	if err == nil {
		it := wire.PushItem{ID: "odd\x1b[2Jid", IDOK: true, Kind: wire.KindEnvelope, TargetsOK: true, Targets: []wire.PushTarget{{Key: wire.PublicKey{1}, KeyOK: true}}}
		_, err = r.relay.Push(t.Context(), from, []wire.PushItem{it, it})
	}
	testkit.NoError(t, err)
	r.press("r").sees("alpha", "target not enrolled").fits()
	r.press("enter").sees("last ID", "odd").lacks("\x1b[2J").fits()
	r.press("t").sees("rejected: target not enrolled (2 attempts").lacks("\x1b[2J").fits()
	r.command("rejections quota").lacks("target not enrolled")

	r.command("overview").sees("pushes are being rejected").lacks("no alarms").fits().press("enter").sees("[Rejections]").press("esc")
	r.advance(time.Hour).lacks("being rejected").press("o").sees("2 items, the last").lacks("0 refused")
}

func TestTraceSearch(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	old := r.sendMessage(alpha, beta)
	r.advance(3 * time.Hour)
	recent := r.sendMessage(beta, alpha)
	for _, filter := range []string{"sender:alpha", "from:alpha", "Target:beta", "to:beta", "until:2 hours ago", "sender:alpha target:beta since:12h until:1h", old + " since:1d"} {
		r.press("1").command("trace "+filter).sees(old, "queued").lacks(recent)
	}
	r.command("trace since:1h").sees(recent).lacks(old).fits()
	r.press("enter").sees("queued at position 1 for alpha").lacks(":trace from:HOST").press("esc").sees("filter: since:1h")
	r.command("trace sender:alpha target:alpha").sees("nothing found")
	r.command("trace sender:nobody").sees("✗", "no host").lacks("filter:")
	r.command("trace since:then").sees("✗", "expected a time").lacks("filter:")
	r.command("trace nonsense").sees(":trace from:HOST")
}
