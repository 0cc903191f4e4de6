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

func healthy() *fakeService {
	f := full()
	f.overview.Problems = nil
	return f
}

func (s *stage) claimsNoHealth() *stage {
	s.t.Helper()
	return s.lacks("healthy").lacks("no alarms")
}

func TestHealthIsShownOnlyWhileCurrent(t *testing.T) {
	t.Parallel()
	newStage(t, healthy()).sees("connecting").claimsNoHealth()
	for at := range tabNames {
		for badge, err := range map[string]error{"DISCONNECTED": errGone, "REQUEST FAILED": context.DeadlineExceeded, "FAILED": errors.New("401 unauthorized")} {
			f := healthy()
			s := newStage(t, f).show(atOverview).sees("no alarms").show(at).sees("healthy")
			f.fail(err)
			s.later(2 * time.Second).sees(badge).claimsNoHealth().show(atOverview).claimsNoHealth().sees("alarm status unknown")
			f.fail(nil)
			s.later(2*time.Second).sees("healthy", "no alarms")
		}

		s := newStage(t, healthy()).show(at)
		var unanswered tea.Cmd
		s.app, unanswered = s.app.take(reloadMsg{})
		s.later(slowResponse).sees("NO RESPONSE").claimsNoHealth().play(unanswered)
		s.sees("healthy")
	}
	// A paused screen does not notice a lost connection.
	newStage(t, healthy()).show(atOverview).press("p").sees("PAUSED").claimsNoHealth()
}

// The relay reports a read-only token in its status; the TUI is not started with --read-only.
func TestReadOnlyTokenOffersNoWrites(t *testing.T) {
	t.Parallel()
	r := newReal(t)
	r.send1(r.enrol("sender"), r.enrol("target"))
	s := newStage(t, admin.ReadOnly(r.local)).show(atOverview).sees("read-only")
	s.show(atEnrolments).lacks("block").lacks("revoke").lacks("mark").press("b").lacks("Block")
	s.press("enter").lacks("b block").show(atQueues).press("enter").lacks("h hold")
	s.show(atBackups).lacks("b back up").show(atJobs).lacks("run now")
	s.command("target").sees("fingerprint").lacks("b block")
}

func TestMaintenanceBadge(t *testing.T) {
	t.Parallel()
	f := full()
	s := newStage(t, f, readOnly).show(atQueues).lacks("MAINTENANCE")
	f.overview.Maintenance = &relay.Maintenance{Since: clock, Actor: "cli:test", Reason: "upgrade"}
	s.resize(minWidth, minHeight)
	s.later(time.Second).press("p").sees("2 ALARMS · MAINTENANCE · read-only · PAUSED")
}
