package tui

import "testing"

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
