package tui

import (
	"errors"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
)

// drillFixture returns a drill's report. Unless passed is set, one check fails.
func drillFixture(passed bool) drill.Receipt {
	r := drill.Receipt{V: 1, Type: "relay-drill", At: clock.Add(-time.Minute), File: "/data/backups/" + backupNamed(70), Source: drill.FromBackup, Passed: passed,
		TakenAt: clock.Add(-12 * time.Hour), RPO: 43140, RTO: 1.42, Took: 8.3, Items: 12345}
	for _, c := range []string{"backup: file", "backup: receipt", "backup: sha256", "restore", "new epoch", "serve", "integrity", "same items", "same v2 sealing keys", "push again", "pull again", "ack"} {
		r.Checks = append(r.Checks, backup.Check{Name: c, OK: passed || c != "same items", Text: "what " + c + " found"})
	}
	return r
}

// The list tabs match their golden files in each state.
func TestViewsOfLists(t *testing.T) {
	t.Parallel()
	screens := []struct {
		name   string
		at     int
		dialog []string
	}{
		{"queues", atQueues, []string{"enter", "h"}},
		{"enrolments", atEnrolments, []string{"x"}},
		{"quarantine", atQuarantine, append(showHeldKeys, "x")},
		{"backups", atBackups, []string{"d"}},
	}
	full := func() *fakeService { return newFullService() }
	for _, sc := range screens {
		show := func(s *driver) { s.showTab(sc.at) }
		failWith := func(err error) func(s *driver) {
			return func(s *driver) {
				s.showTab(sc.at).fake().fail(err)
				s.advance(3 * time.Second)
			}
		}
		for _, tt := range []struct {
			name    string
			sizes   [][2]int
			service func() *fakeService
			play    func(s *driver)
		}{
			{"loading", bothSizes, full, func(s *driver) { s.app.current = sc.at }},
			{"empty", bothSizes, newEmptyService, show},
			{"full", bothSizes, full, show},
			{"error", narrowOnly, full, failWith(errors.New("the disk does not answer"))},
			{"gone", narrowOnly, full, failWith(errDisconnected)},
			{"read-only", narrowOnly, full, show},
			{"dialog", bothSizes, full, func(s *driver) { s.showTab(sc.at).press(sc.dialog...) }},
		} {
			compareViews(t, sc.name+"/"+tt.name, tt.sizes, tt.service, tt.play, readOnlyIfNamed(tt.name))
		}
	}
}

func TestViewsOfDetails(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name  string
		sizes [][2]int
		at    int
		play  func(s *driver)
	}{
		{"items", bothSizes, atQueues, func(s *driver) { s.press("enter") }},
		{"items marked", bothSizes, atQueues, func(s *driver) { s.press("enter", " ", "j", " ", " ") }},
		{"items by sender", narrowOnly, atQueues, func(s *driver) { s.press("enter", "o") }},
		{"items of one sender", bothSizes, atQueues, func(s *driver) { s.press("enter", "o", "enter") }},
		{"items filtered", bothSizes, atQueues, func(s *driver) { s.press("enter", "/").types("receipt").press("enter") }},
		{"one item", narrowOnly, atQueues, func(s *driver) { s.press("enter", "j", "enter") }},
		{"hold many", bothSizes, atQueues, func(s *driver) { s.press("enter").types("        ").press("h") }},
		{"queues filter open", bothSizes, atQueues, func(s *driver) { s.press("/").types("stu") }},
		{"queues filtered", bothSizes, atQueues, func(s *driver) { s.press("/").types("stu").press("enter") }},
		{"queues by age", bothSizes, atQueues, func(s *driver) { s.press("s", "s") }},
		{"host", narrowOnly, atEnrolments, func(s *driver) { s.press("enter") }},
		{"host revoked", narrowOnly, atEnrolments, func(s *driver) { s.press("j", "j", "j", "enter") }},
		{"host blocked", narrowOnly, atEnrolments, func(s *driver) { s.press("j", "j", "j", "j", "enter") }},
		{"host block", bothSizes, atEnrolments, func(s *driver) { s.press("enter", "b") }},
		{"deny list", narrowOnly, atEnrolments, func(s *driver) { s.press("d") }},
		{"unblock", narrowOnly, atEnrolments, func(s *driver) { s.press("d", "u") }},
		{"held item", narrowOnly, atQuarantine, func(s *driver) { s.press(showHeldKeys...).press("enter") }},
		{"refused push", bothSizes, atQuarantine, func(s *driver) { s.press("G", "enter") }},
		{"dismiss", bothSizes, atQuarantine, func(s *driver) { s.press("G", "d") }},
		{"release", bothSizes, atQuarantine, func(s *driver) { s.press(showHeldKeys...).press("l") }},
		{"how to restore", bothSizes, atBackups, func(s *driver) { s.press("t") }},
		{"bad backup", narrowOnly, atBackups, func(s *driver) { s.press("G", "k", "enter") }},
		{"drill failed", bothSizes, atBackups, func(s *driver) { s.press("l") }},
	} {
		compareViews(t, tt.name, tt.sizes, withFailedDrill, func(s *driver) { tt.play(s.showTab(tt.at)) })
	}
}

// withFailedDrill returns a full service whose newest log entry is a failed drill.
func withFailedDrill() *fakeService {
	f := newFullService()
	f.entries = append([]admin.LogEntry{{ID: 500, At: clock, Op: "drill", Receipt: mustJSON(drillFixture(false))}}, f.entries...)
	return f
}
