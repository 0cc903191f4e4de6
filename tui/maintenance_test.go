package tui

import "testing"

func TestMaintenanceScreen(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	r.command("maintenance").sees("the relay accepts new mail", "m turn on").lacks("MAINTENANCE").fits()
	r.press("m").types("new disk").press("enter", "y").sees("maintenance mode is on", "new disk", "MAINTENANCE", "m turn off").fits()
	r.press("m").types("done").press("enter", "y").sees("the relay accepts new mail").lacks("MAINTENANCE")
}
