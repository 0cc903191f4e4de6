package tui

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/charmbracelet/x/exp/golden"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
)

// drillFixture is the receipt of a drill in which one check failed.
func drillFixture(passed bool) drill.Receipt {
	r := drill.Receipt{V: 1, Type: "relay-drill", At: clock.Add(-time.Minute), File: "/data/backups/" + backupNamed(70), Source: drill.FromBackup, Passed: passed,
		TakenAt: clock.Add(-12 * time.Hour), RPO: 43140, RTO: 1.42, Took: 8.3, Items: 12345}
	for _, c := range []string{"backup: file", "backup: receipt", "backup: sha256", "restore", "new epoch", "serve", "integrity", "same items", "same v2 sealing keys", "push again", "pull again", "ack"} {
		r.Checks = append(r.Checks, backup.Check{Name: c, OK: passed || c != "same items", Text: "what " + c + " found"})
	}
	return r
}

// Every screen of lists at two sizes: loading, empty, full, error, relay gone,
// read-only, and with a dialog open.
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
	states := []struct {
		name    string
		play    func(s *driver, at int, dialog []string)
		service func() *fakeService
	}{
		{"loading", func(s *driver, at int, _ []string) { s.app.current = at }, func() *fakeService { return newFullService() }},
		{"empty", func(s *driver, at int, _ []string) { s.showTab(at) }, newEmptyService},
		{"full", func(s *driver, at int, _ []string) { s.showTab(at) }, func() *fakeService { return newFullService() }},
		{"error", func(s *driver, at int, _ []string) {
			s.showTab(at)
			s.app.svc.(*fakeService).fail(errors.New("the disk does not answer"))
			s.advance(3 * time.Second)
		}, func() *fakeService { return newFullService() }},
		{"gone", func(s *driver, at int, _ []string) {
			s.showTab(at)
			s.app.svc.(*fakeService).fail(errDisconnected)
			s.advance(3 * time.Second)
		}, func() *fakeService { return newFullService() }},
		{"read-only", func(s *driver, at int, _ []string) { s.showTab(at) }, func() *fakeService { return newFullService() }},
		{"dialog", func(s *driver, at int, dialog []string) { s.showTab(at).press(dialog...) }, func() *fakeService { return newFullService() }},
	}
	for _, sc := range screens {
		for _, st := range states {
			for _, size := range [][2]int{{80, 24}, {140, 45}} {
				t.Run(fmt.Sprintf("%s/%s/%dx%d", sc.name, st.name, size[0], size[1]), func(t *testing.T) {
					t.Parallel()
					var change []func(*Options)
					if st.name == "read-only" {
						change = append(change, readOnly)
					}
					s := newDriver(t, st.service(), change...)
					s.resize(size[0], size[1])
					st.play(s, sc.at, sc.dialog)
					golden.RequireEqual(t, s.view())
				})
			}
		}
	}
}

// What opens from a list.
func TestViewsOfDetails(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		at   int
		play func(s *driver)
	}{
		{"items", atQueues, func(s *driver) { s.press("enter") }},
		{"items marked", atQueues, func(s *driver) { s.press("enter", " ", "j", " ", " ") }},
		{"items by sender", atQueues, func(s *driver) { s.press("enter", "o") }},
		{"items of one sender", atQueues, func(s *driver) { s.press("enter", "o", "enter") }},
		{"items filtered", atQueues, func(s *driver) { s.press("enter", "/").types("receipt").press("enter") }},
		{"one item", atQueues, func(s *driver) { s.press("enter", "j", "enter") }},
		{"hold many", atQueues, func(s *driver) { s.press("enter").types("        ").press("h") }},
		{"queues filter open", atQueues, func(s *driver) { s.press("/").types("stu") }},
		{"queues filtered", atQueues, func(s *driver) { s.press("/").types("stu").press("enter") }},
		{"queues by age", atQueues, func(s *driver) { s.press("s", "s") }},
		{"host", atEnrolments, func(s *driver) { s.press("enter") }},
		{"host revoked", atEnrolments, func(s *driver) { s.press("j", "j", "j", "enter") }},
		{"host blocked", atEnrolments, func(s *driver) { s.press("j", "j", "j", "j", "enter") }},
		{"host block", atEnrolments, func(s *driver) { s.press("enter", "b") }},
		{"deny list", atEnrolments, func(s *driver) { s.press("d") }},
		{"unblock", atEnrolments, func(s *driver) { s.press("d", "u") }},
		{"held item", atQuarantine, func(s *driver) { s.press(showHeldKeys...).press("enter") }},
		{"refused push", atQuarantine, func(s *driver) { s.press("G", "enter") }},
		{"dismiss", atQuarantine, func(s *driver) { s.press("G", "d") }},
		{"release", atQuarantine, func(s *driver) { s.press(showHeldKeys...).press("l") }},
		{"how to restore", atBackups, func(s *driver) { s.press("t") }},
		{"bad backup", atBackups, func(s *driver) { s.press("G", "k", "enter") }},
		{"drill failed", atBackups, func(s *driver) { s.press("l") }},
	} {
		for _, size := range [][2]int{{80, 24}, {140, 45}} {
			t.Run(fmt.Sprintf("%s/%dx%d", tt.name, size[0], size[1]), func(t *testing.T) {
				t.Parallel()
				f := newFullService()
				f.entries = append([]admin.LogEntry{{ID: 500, At: clock, Op: "drill", Receipt: mustJSON(drillFixture(false))}}, f.entries...)
				s := newDriver(t, f)
				s.resize(size[0], size[1])
				s.showTab(tt.at)
				tt.play(s)
				golden.RequireEqual(t, s.view())
			})
		}
	}
}
