package tui

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// Tab and digits switch screens. Esc goes back but never quits, q quits only at the top
// level, and ctrl+c always quits.
func TestGlobalKeys(t *testing.T) {
	t.Parallel()
	quits := func(s *driver, k tea.KeyMsg) bool {
		next, cmd := s.app.handleMsg(k)
		s.app = next
		if cmd == nil {
			return false
		}
		_, ok := cmd().(tea.QuitMsg)
		return ok
	}
	s := newDriver(t, newFullService())
	for i := range s.app.tabs {
		if s.app.current != i {
			t.Errorf("after %d tabs: got screen %d", i, s.app.current)
		}
		s.press("tab")
	}
	if s.app.current != 0 {
		t.Errorf("tab at the last screen: got %d; want the first", s.app.current)
	}
	s.send(tea.KeyMsg{Type: tea.KeyShiftTab})
	if s.app.current != 6 {
		t.Errorf("shift+tab at the first screen: got %d; want the last", s.app.current)
	}
	s.press("6", "enter").sees("[6 Jobs]", "Jobs › heartbeat")
	if quits(s, keyNamed("q")) {
		t.Error("q in an opened job: quit instead of going back")
	}
	s.lacks("Jobs › ")
	for range 3 {
		if quits(s, keyNamed("esc")) {
			t.Fatal("esc quit the program")
		}
	}
	s.press("?").sees("Everywhere", "shift+tab")
	if quits(s, keyNamed("q")) {
		t.Error("q in the help: quit instead of going back")
	}
	s.lacks("Everywhere")
	s.press("n")
	if quits(s, keyNamed("q")) || s.app.isTyping() {
		t.Error("q in a dialog: want it closed without quitting")
	}
	s.press("7", "/")
	if quits(s, keyNamed("q")) {
		t.Error("q in a filter: quit instead of typing q")
	}
	s.sees("/ q▏")
	if !quits(s, tea.KeyMsg{Type: tea.KeyCtrlC}) {
		t.Error("ctrl+c: did not quit")
	}
	s.press("esc")
	if !quits(s, keyNamed("q")) {
		t.Error("q at the top level: did not quit")
	}
	s.resize(10, 3)
	if !quits(s, keyNamed("q")) || !quits(s, tea.KeyMsg{Type: tea.KeyCtrlC}) {
		t.Error("q and ctrl+c in a small window: did not quit")
	}
	s.press("x", "y")
	s.resize(80, 24)
	if got := s.fake().recordedCalls(); len(got) != 0 {
		t.Errorf("keys in a window too small to see anything: got %q done; want nothing", got)
	}
}

// Keys that arrive together are handled one at a time. Pasted text never acts as a command
// or a confirmation.
func TestKeyBurstsAndPastes(t *testing.T) {
	t.Parallel()
	f := newFullService()
	s := newDriver(t, f)
	s.press("6").press("jjn")
	s.sees("Run backup now?")
	s.send(tea.KeyMsg{Type: tea.KeyRunes, Runes: []rune("y"), Paste: true})
	s.sees("Run backup now?")
	s.send(tea.KeyMsg{Type: tea.KeyRunes, Runes: []rune("1"), Alt: true}) // esc and 1 in one read
	s.lacks("Run backup now?")
	s.send(tea.KeyMsg{Type: tea.KeyRunes, Runes: []rune("6xy"), Paste: true})
	if got := f.recordedCalls(); len(got) != 0 || s.app.current != atOverview {
		t.Errorf("got %q done on screen %d; want nothing, on the first", got, s.app.current)
	}
}

// While the relay is unreachable, the last data stays visible with the time of the
// disconnection. The TUI reconnects automatically, even when paused.
func TestDisconnectAndReconnect(t *testing.T) {
	t.Parallel()
	f := newFullService()
	s := newDriver(t, f)
	s.showTab(atOverview).sees("0.6.0")
	f.fail(errDisconnected)
	s.advance(3*time.Second).sees("disconnected since 15:06:10Z, retrying", "DISCONNECTED", "Longest queues", "updated 3s ago")
	s.advance(10*time.Second).sees("disconnected since 15:06:10Z, retrying", "updated 13s ago")
	s.press("p").showTab(atJobs).sees("Waiting for a relay", "agentmbx relay serve --store-dir /data")
	f.fail(nil)
	s.app.now = s.now.Add(time.Minute)
	if !s.app.refreshDue() {
		t.Error("paused and disconnected: want a refresh")
	}
	s.advance(time.Minute).lacks("relay gone").sees("PAUSED", "heartbeat")
	s.app.now = s.now.Add(time.Minute)
	if s.app.refreshDue() {
		t.Error("paused and connected: want no refresh")
	}
	s.press("p")
	if !s.app.refreshDue() {
		t.Error("resumed: want a refresh")
	}
}

// An error other than a disconnection is displayed with the age of the data, until a
// refresh succeeds.
func TestErrorAndRecovery(t *testing.T) {
	t.Parallel()
	f := newFullService()
	s := newDriver(t, f)
	f.fail(errors.New("bad \x1b[31mnews"))
	s.showTab(atLog).sees("Cannot load this screen:", `bad \x1b[31mnews`)
	f.fail(nil)
	s.press("r").sees("newest first").lacks("Cannot load")
	f.fail(errors.New("bad news"))
	s.advance(4*time.Second).sees("cannot refresh (last updated 4s ago): bad news", "newest first")
	f.fail(nil)
	s.advance(time.Second).lacks("cannot refresh")
}

// countingService counts the calls to Jobs.
type countingService struct {
	*fakeService
	mu    sync.Mutex
	calls int
}

func (s *countingService) Jobs(context.Context) ([]jobs.State, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls++
	return nil, nil
}

// A screen has at most one load in flight. Refreshes requested meanwhile are merged into
// one further load.
func TestLoadsDoNotPileUp(t *testing.T) {
	t.Parallel()
	d := &countingService{fakeService: newFullService()}
	s := newDriver(t, d)
	s.app.current = atJobs
	m, first := s.app.loadTab(atJobs)
	for i := range 50 {
		m.now = clock.Add(time.Duration(i) * time.Minute)
		var cmd tea.Cmd
		m, cmd = m.loadTab(atJobs)
		if cmd != nil {
			t.Fatalf("load %d while one is in flight: got a command", i)
		}
	}
	s.app = m
	s.runCmd(first)
	if d.calls != 2 {
		t.Errorf("got %d loads; want the first and one queued reload", d.calls)
	}
	if s.app.tabs[atJobs].loading || s.app.statusInFlight {
		t.Error("got a load in flight; want none")
	}
}

func TestResponseReachesHiddenTab(t *testing.T) {
	t.Parallel()
	f := newFullService()
	s := newDriver(t, f)
	s.showTab(atJobs).press("j", "j", "n")
	next, cmd := s.app.handleMsg(keyNamed("y"))
	s.app = next
	s.press("1")
	s.runCmd(cmd)
	s.press("6").sees("backup: run 9001", "copying")
	f.finishRun(9001, "ok", "41 MiB, verified", nil)
	s.pollRuns().sees("✓ backup: run 9001 ok in 3s: 41 MiB, verified")
	if got := f.recordedCalls(); len(got) != 1 || !strings.HasPrefix(got[0], "start backup by cli:test confirm=false") {
		t.Errorf("got %q; want one backup", got)
	}
}

func TestSuspendedSweepRequiresTypedName(t *testing.T) {
	t.Parallel()
	f := newFullService()
	f.overview.Clock = heldClock()
	s := newDriver(t, f)
	s.showTab(atJobs).press("j", "n").sees("The sweep is suspended", "1,200", "To confirm, type sweep")
	s.press("y", "enter").sees("type sweep to confirm")
	s.press("ctrl+u").types("sweep")
	f.mu.Lock() // move the rows behind the dialog
	f.overview.Jobs, f.jobs = f.jobs[2:], f.jobs[2:]
	f.mu.Unlock()
	s.advance(2 * time.Second).press("enter")
	if got := f.recordedCalls(); len(got) != 1 || !strings.HasPrefix(got[0], "start sweep by cli:test confirm=true") {
		t.Errorf("got %q; want the sweep confirmed", got)
	}
}

func TestReadOnlyRunsNothing(t *testing.T) {
	t.Parallel()
	f := newFullService()
	s := newDriver(t, f, readOnly)
	s.showTab(atJobs).press("n", "y", "enter").sees("read-only")
	if got := f.recordedCalls(); len(got) != 0 || s.offers("run now") {
		t.Errorf("got %q, offered %v; want nothing", got, s.offers("run now"))
	}
}

// Reaching the end loads older entries without gaps or duplicates, even while new entries
// are added.
func TestLogLoadsOlderEntries(t *testing.T) {
	t.Parallel()
	f := newFullService()
	f.entries = nil
	for i := range 950 {
		f.entries = append(f.entries, admin.LogEntry{ID: int64(950 - i), At: clock.Add(-time.Duration(i) * time.Minute), Op: []string{"sweep", "hold"}[i%2], Receipt: []byte(`{"v":1}`)})
	}
	s := newDriver(t, f)
	s.showTab(atLog).sees("of 100+")
	grow := func(id int64) {
		f.mu.Lock()
		f.entries = append([]admin.LogEntry{{ID: id, At: clock, Op: "backup", Receipt: []byte(`{}`)}}, f.entries...)
		f.mu.Unlock()
		s.advance(time.Second)
	}
	s.press(slices.Repeat([]string{"j"}, 99)...).sees("of 200+")
	grow(951)
	s.press("G").sees("-951 of 951")
	grow(952)
	s.sees("of 952").press("G", "enter").sees("entry 1\n").press("esc", "g", "enter").sees("entry 952").press("esc")
	s.press("o").sees("filter: kind:backup").lacks("sweep")
	s.press("o").sees("sweep").lacks("filter:")
	s.press("/").types("no-such").press("enter").sees("nothing found for no-such")
}

// After a restore, other entries have the IDs of those on screen.
func TestLogNoticesRenumberedEntries(t *testing.T) {
	t.Parallel()
	f := newFullService()
	s := newDriver(t, f).showTab(atLog).sees("sweep")
	f.entries = []admin.LogEntry{{ID: f.entries[0].ID, At: clock.Add(time.Second), Op: "restore", Receipt: []byte(`{}`)}}
	s.advance(time.Second).sees("restore").lacks("sweep")
}

// A refresh fetches one entry if nothing is new. A page that large entries keep short is not mistaken for the end of the log.
func TestLogLimitsLargeEntries(t *testing.T) {
	t.Parallel()
	f := newFullService()
	f.entries = nil
	long := []byte(`{"v":1,"x":"` + strings.Repeat("x", 111_000) + `"}`)
	for i := range 660 {
		f.entries = append(f.entries, admin.LogEntry{ID: int64(660 - i), At: clock.Add(-time.Duration(i) * time.Minute), Op: "hold", Receipt: long})
	}
	s := newDriver(t, f)
	s.showTab(atLog).sees("of 100+")
	served := func() (bytes int) {
		f.mu.Lock()
		defer f.mu.Unlock()
		return f.logBytesServed
	}
	before := served()
	for range 10 {
		s.advance(2 * time.Second)
	}
	if n := served() - before; n > 10*len(long) {
		t.Errorf("got %d bytes while nothing was new; want one entry per refresh", n)
	}
	s.press("G").sees("-660 of 660")
}

func TestCopy(t *testing.T) {
	t.Parallel()
	var got []string
	s := newDriver(t, newFullService(), func(o *Options) { o.copyToClipboard = func(s string) { got = append(got, s) } })
	s.showTab(atOverview).press("y").sees("copied 19 bytes")
	s.showTab(atJobs).press("y")
	s.showTab(atLog).press("y", "enter", "y")
	if len(got) != 4 || got[0] != hostNamed(999, "").Fingerprint || got[1] != "heartbeat" || got[2] != got[3] || !strings.Contains(got[2], `"dedup_pruned": 12`) {
		t.Errorf("got %q copied", got)
	}
}

// Once prints every screen without colour and within size limits. It fails if a screen
// cannot be loaded.
func TestOnce(t *testing.T) {
	t.Parallel()
	o := Options{Service: newFullService(hostile...), Actor: "cli:test", Colour: true, Now: func() time.Time { return clock }}
	text, err := Once(t.Context(), o, 120)
	testkit.NoError(t, err)
	for _, want := range []string{"== 1 Overview ==", "== 2 Queues ==", "== 3 Hosts ==", "== 4 Quarantine ==", "== 5 Backups ==", "== 6 Jobs ==", "== 7 Log =="} {
		if !strings.Contains(text, want) {
			t.Errorf("got\n%s\nwant %q in it", text, want)
		}
	}
	lines := strings.Split(text, "\n")
	if len(lines) > 7*(onceLines+3) {
		t.Errorf("got %d lines; want a bounded number", len(lines))
	}
	for _, l := range lines {
		if widget.Width(l) > 120 || strings.ContainsAny(l, "\x1b\u009b\t\r") {
			t.Errorf("got %q; want at most 120 cells and no codes", l)
		}
	}
	o.ASCII, o.Where = true, "/data"
	text, err = Once(t.Context(), o, 120)
	if err != nil || !strings.HasPrefix(text, "agentmbx relay . /data . 2026-03-04T15:06:07Z\n") || strings.ContainsFunc(text, func(r rune) bool { return r > '~' }) || strings.Contains(text, "\n>") {
		t.Errorf("in ASCII: got\n%s, %v; want the location and time in the header, and nothing selected", text, err)
	}
	o.Service = &fakeService{err: errDisconnected}
	if _, err := Once(t.Context(), o, 120); !errors.Is(err, errDisconnected) {
		t.Errorf("without a relay: got %v; want %v", err, errDisconnected)
	}
}

func TestRunNowKey(t *testing.T) {
	t.Parallel()
	newDriver(t, newFullService()).showTab(atJobs).sees("n run now").press("n").sees("runs once now")
}

func TestCancelledDialogSaysSo(t *testing.T) {
	t.Parallel()
	for _, keys := range [][]string{{"3", "x", "esc"}, {"5", "b", "n"}, {"5", "b", "enter"}, {"5", "b", "q"}} {
		newDriver(t, newFullService()).press(keys...).sees("cancelled: nothing was changed").assertCalls()
	}
}

func TestOtherScreensDoNotShortenTheTabs(t *testing.T) {
	t.Parallel()
	s := newDriver(t, newFullService("build-runner-production-eu-west-01"))
	for _, line := range []string{"maintenance", "rejections", hostNamed(1, "").Fingerprint} {
		s.command(line).inOrder("1 Overview", "2 Queues", "3 Hosts", "4 Quarantine", "5 Backups", "6 Jobs", "7 Log [")
	}
}

func TestBackupsShowARunStartedElsewhere(t *testing.T) {
	t.Parallel()
	f := newFullService()
	f.overview.Jobs[2].Running = &jobs.Run{ID: 7, Job: admin.JobBackup, AskedBy: "cli:ann", StartedAt: clock.Add(-time.Minute), Progress: &jobs.Progress{Stage: "copy", Done: 1, Total: 2}}
	newDriver(t, f).showTab(atBackups).advance(0).sees("backup: run 7 for 1m00s", "50% copy")
}

func TestDrillThatCoversWaitingMail(t *testing.T) {
	t.Parallel()
	f, r := newFullService(), drillFixture(false)
	r.CoverMail(10 * time.Second)
	s := newDriver(t, f).showTab(atBackups).press("d", "y")
	f.finishRun(9001, "failed", "1 of 12 checks", r)
	s.pollRuns().reads("loss (RPO) at most 10s of waiting mail")
}

func TestFailedDrillOpensItsChecks(t *testing.T) {
	t.Parallel()
	f := newFullService()
	s := newDriver(t, f).showTab(atBackups).press("d", "y").sees("drill: run 9001", "25% copying")
	f.finishRun(9001, "failed", "1 of 12 checks", drillFixture(false))
	s.pollRuns().sees("✗ drill: run 9001 failed").press("G").sees("FAIL  same items", "ok    restore")
}
