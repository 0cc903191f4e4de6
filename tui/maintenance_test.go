package tui

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
)

func TestMaintenanceScreen(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	r.command("maintenance").sees("the relay accepts new mail", "m turn on").lacks("MAINTENANCE").fits()
	r.press("m").types("new disk").press("enter", "y").sees("maintenance mode is on", "new disk", "MAINTENANCE", "m turn off").fits()
	r.press("m").types("done").press("enter", "y").sees("the relay accepts new mail").lacks("MAINTENANCE")
}

func TestMaintenanceRequiresAReasonOnlyToStart(t *testing.T) {
	t.Parallel()
	s := newRealRelay(t).command("maintenance").press("m", "enter", "y").sees("enter a reason")
	s.types("upgrade").press("enter", "y").sees("maintenance mode is on")
	s.press("m").sees("optional").press("enter", "y").sees("maintenance mode is off")
}

func TestMoveScreen(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	r.enrol("laptop")
	r.command("move").sees("no new URL is announced").lacks("laptop").fits()
	r.press("n").types("relay example").press("enter").types("why").press("enter", "y").sees("✗", "no new URL is announced")
	r.press("n").types("https://new.example").press("enter").types("new domain").press("enter", "y").sees("announcing https://new.example", "▸  laptop").fits()
	r.press("x", "enter", "y").sees("no new URL is announced").lacks("laptop")
}

func TestConfigScreen(t *testing.T) {
	t.Parallel()
	reads := 0
	r := newRealRelay(t, func(o *service.Options) {
		servicetest.ProcessOf(o).OnDiagnostics = func() (admin.Diagnostics, error) {
			reads++
			return showcaseDiagnostics()
		}
	})
	r.command("config").sees("public_url", "********").lacks("7374").advance(2 * time.Second)
	if reads != 1 {
		t.Errorf("got %d reads within a minute; want 1", reads)
	}
	if r.press("r"); reads != 2 {
		t.Errorf("got %d reads after r; want 2", reads)
	}
	r.press("j", "enter").sees("overrides authority in", "agentmbx.yaml:3").fits().press("esc", "o").sees("7374")
	r.command("config MBX_RELAY_PORT").sees("7374").lacks("public_url")
	newDriver(t, admin.ReadOnly(r.local)).command("config").sees("Cannot load this screen", "read-only").lacks("REQUEST FAILED")
}
