package tui

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
)

func TestLogNamesItsGaps(t *testing.T) {
	t.Parallel()
	f := newFullService()
	f.entries = []admin.LogEntry{{ID: 1, At: clock, Op: "restore", Receipt: []byte(`{"log_gap":{"until":"2026-10-02T12:00:00Z"}}`)}}
	newDriver(t, f).showTab(atLog).sees("The log lacks entries before 2026-10-02T12:00:00Z").fits()
}

func TestLogFilters(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	for i, reason := range []string{"evening", "midnight", "morning"} {
		if _, err := r.local.SetMaintenance(t.Context(), admin.MaintenanceAction{Action: admin.Action{Actor: "ann", Reason: reason}, On: i != 1}); err != nil {
			t.Fatal(err)
		}
		r.advance(6 * time.Hour)
	}
	r.command("log since:13h").sees("midnight", "morning").lacks("evening")
	r.command("log since:13h until:7h").sees("midnight").lacks("evening").lacks("morning")
	r.command("log on=true UNTIL:" + clock.Add(time.Minute).UTC().Format("2006-01-02T15:04")).sees("evening").lacks("morning")
	r.command("log since:yesterday 20:00 on=true").sees("morning").lacks("evening").lacks("midnight")
	r.enrol("studio")
	r.press("3", "b", "enter").types("noisy").press("enter", "y")
	r.command("log actor:ann").sees("evening").lacks("noisy").press("esc").sees("noisy")
	r.command("log host:studio").sees("noisy").lacks("evening").press("o").sees("filter: host:studio kind:block", "noisy")
	r.command("log host:nobody").sees("✗ not found", "evening").lacks("filter:")
	r.resize(60, 16)
	r.command("log since:then").sees("✗ since: ", "evening").fits()
	r.press("esc", "/").sees("since:12h", "actor:NAME").fits()
}
