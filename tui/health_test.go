package tui

import (
	"context"
	"errors"
	"testing"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
)

func newHealthyService() *fakeService {
	f := newFullService()
	f.overview.Problems = nil
	return f
}

func (s *driver) claimsNoHealth() *driver {
	s.t.Helper()
	return s.lacks("healthy").lacks("no alarms")
}

func TestHealthIsShownOnlyWhileCurrent(t *testing.T) {
	t.Parallel()
	newDriver(t, newHealthyService()).sees("connecting").claimsNoHealth()
	for at := range tabNames() {
		for badge, err := range map[string]error{"DISCONNECTED": errDisconnected, "REQUEST FAILED": context.DeadlineExceeded, "FAILED": errors.New("401 unauthorized")} {
			f := newHealthyService()
			s := newDriver(t, f).showTab(atOverview).sees("no alarms").showTab(at).sees("healthy")
			f.fail(err)
			s.advance(2 * time.Second).sees(badge).claimsNoHealth().showTab(atOverview).claimsNoHealth().sees("alarm status unknown")
			f.fail(nil)
			s.advance(2*time.Second).sees("healthy", "no alarms")
		}

		s := newDriver(t, newHealthyService()).showTab(at)
		var unanswered tea.Cmd
		s.app, unanswered = s.app.handleMsg(reloadMsg{})
		s.advance(slowResponse).sees("NO RESPONSE").claimsNoHealth().runCmd(unanswered)
		s.sees("healthy")
	}
	// A paused screen does not notice a lost connection.
	newDriver(t, newHealthyService()).showTab(atOverview).press("p").sees("PAUSED").claimsNoHealth()
}

// The relay reports a read-only token in its status; the TUI is not started with --read-only.
func TestReadOnlyTokenOffersNoWrites(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	r.sendMessage(r.enrol("sender"), r.enrol("target"))
	s := newDriver(t, admin.ReadOnly(r.local)).showTab(atOverview).sees("read-only")
	s.showTab(atHosts).lacks("block").lacks("revoke").lacks("mark").press("b").lacks("Block")
	s.press("enter").lacks("b block").showTab(atQueues).press("enter").lacks("h hold")
	s.showTab(atBackups).lacks("b back up").showTab(atJobs).lacks("run now")
	s.command("target").sees("authorized by").lacks("b block")
}

func TestMaintenanceBadge(t *testing.T) {
	t.Parallel()
	f := newFullService()
	s := newDriver(t, f, readOnly).showTab(atQueues).lacks("MAINTENANCE")
	f.overview.Maintenance = &relay.Maintenance{Since: clock, Actor: "cli:test", Reason: "upgrade"}
	s.resize(minWidth, minHeight)
	s.advance(time.Second).press("p").sees("2 ALARMS · MAINTENANCE · read-only · PAUSED")
}
