package tui

import (
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestQuotasScreen(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	r.sendMessage(alpha, beta)
	r.command("quotas").sees("per host", "10,000", "50 MiB", "a add").lacks("beta").lacks("u unset").fits()

	r.press("a").fits().press("enter", "enter", "enter", "enter", "enter").types("abuse").press("enter", "y").sees("either a host or an account")
	r.types("beta").press("enter", "enter").types("many").press("enter", "enter", "enter", "enter", "y").sees("items is \"many\"")
	r.press("esc", "a").types("beta").press("enter", "enter").types("1").press("enter", "enter", "enter").types("abuse").press("enter", "y")
	r.sees("queued mail is kept").press("esc", "g").sees("beta", "1*", "full").fits()
	r.press("enter").sees("1/1*", "100% full", "50 MiB").fits()

	r.press("esc", "s").types("4").press("enter").types("1MiB").press("enter").types("better").press("enter", "y").sees("4*", "1.0 MiB*", "25%")
	if got := r.lastLogEntry("set-quota"); !strings.Contains(got, "better") {
		t.Errorf("got the log entry %s; want the reason in it", got)
	}
	reader := newDriver(t, admin.ReadOnly(r.local), readOnly)
	reader.command("quotas").sees("beta", "25%").lacks("a add").lacks("s set").press("u").lacks("Unset")

	r.press("u").types("done").press("enter", "y").sees("the limit is 10,000 items").lacks("25%")
	r.command("quotas beta").sees("beta", "0%", "s set")

	r.command("quotas").press("a", "enter").types("acme").press("enter", "enter", "enter").types("3").press("enter").types("plan").press("enter", "y")
	r.press("g").sees("acme", "0/3*", "u unset").fits()
	r.press("a").types("nobody").press("enter", "enter").types("1").press("enter", "enter", "enter").types("x").press("enter", "y").sees("no host matches")
}

func TestStatsScreen(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	r.sendMessage(alpha, beta)
	testkit.NoError(t, r.relay.RecordStats(t.Context()))
	r.advance(2 * time.Hour)
	r.sendMessage(alpha, beta)
	r.command("stats").sees("last 24h · 30m per bar", "accepted         2", "max depth        2", "× relay down").fits()
	r.press("o").sees("last 30d · 12h per bar", "accepted         2").fits()
	r.press("o").sees("last 1h · 1m per bar", "accepted         1").fits()
	r.command("stats 7d").sees("must be 1h, 24h or 30d").command("stats 60m").sees("last 1h")
	newDriver(t, admin.ReadOnly(r.local), readOnly).command("stats 30d").sees("last 30d", "accepted         2")
}

func TestTimeBeforeTheStoreIsNotDowntime(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	for _, period := range []string{"24h", "30d", "1h"} {
		r.command("stats " + period).sees("last " + period).lacks("relay down").lacks("×")
	}
	r.advance(10*time.Minute).sees("relay down", "×××")
}
