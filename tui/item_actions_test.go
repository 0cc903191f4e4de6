package tui

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// No single key performs a write, and every dialog defaults to cancelling.
func TestEveryWriteNeedsConfirmation(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		at   int
		open []string // keys that open the dialog
	}{
		{"hold", atQueues, []string{"enter", "h"}},
		{"hold one", atQueues, []string{"enter", "enter", "h"}},
		{"release", atQuarantine, append(showHeldKeys, "l")},
		{"discard", atQuarantine, append(showHeldKeys, "x")},
		{"dismiss", atQuarantine, []string{"G", "d"}},
		{"mark an alert delivered", atQuarantine, []string{"a"}},
		{"send an alert again", atQuarantine, []string{"enter", "s"}},
		{"discard an alert", atQuarantine, []string{"e", "j", "x"}},
		{"test a channel", atQuarantine, []string{"e", "t"}},
		{"revoke", atEnrolments, []string{"x"}},
		{"block", atEnrolments, []string{"b"}},
		{"unblock", atEnrolments, []string{"d", "u"}},
		{"deny", atEnrolments, []string{"d", "a"}},
		{"back up", atBackups, []string{"b"}},
		{"verify", atBackups, []string{"v"}},
		{"drill", atBackups, []string{"d"}},
	} {
		for _, no := range [][]string{{"esc"}, {"enter", "enter", "enter", "enter"}, {"n", "esc"}} {
			s := newDriver(t, newFullService()).showTab(tt.at).press(tt.open...)
			if !s.screen().isTyping() {
				t.Fatalf("%s: got no dialog\n%s", tt.name, s.view())
			}
			s.press(no...).press("esc").assertCalls()
		}
		// Digits do not switch tabs while a dialog is open.
		s := newDriver(t, newFullService()).showTab(tt.at).press(tt.open...).press("1", "7")
		if s.app.current != tt.at || !s.screen().isTyping() {
			t.Errorf("%s: a digit closed the dialog or switched tabs", tt.name)
		}
	}
}

// On a read-only connection, keys that write are disabled and open no dialog.
func TestReadOnlyKeysAreOff(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		at   int
		open []string
		keys []string
	}{
		{atQueues, []string{"enter"}, []string{"h"}},
		{atQueues, []string{"enter", "enter"}, []string{"h"}},
		{atEnrolments, nil, []string{"b", "u", "x"}},
		{atEnrolments, []string{"enter"}, []string{"b", "u", "x"}},
		{atEnrolments, []string{"d"}, []string{"a", "u"}},
		{atQuarantine, nil, []string{"a", "s", "x"}},
		{atQuarantine, []string{"enter"}, []string{"a", "s", "x"}},
		{atQuarantine, []string{"e", "j", "j"}, []string{"a", "s", "x", "t"}},
		{atQuarantine, showHeldKeys, []string{"l", "x"}},
		{atQuarantine, []string{"G"}, []string{"d"}},
		{atQuarantine, append(showHeldKeys, "enter"), []string{"l", "x"}},
		{atQuarantine, []string{"G", "enter"}, []string{"d"}},
		{atBackups, nil, []string{"b", "v", "d"}},
		{atBackups, []string{"enter"}, []string{"v"}},
	} {
		s := newDriver(t, newFullService(), readOnly).showTab(tt.at).press(tt.open...).sees("read-only")
		for _, k := range tt.keys {
			s.press(k)
			if s.screen().isTyping() {
				t.Errorf("screen %d after %q: %s opened a dialog", tt.at, tt.open, k)
			}
		}
		for _, b := range s.screen().keyBindings() {
			if h := b.Help(); b.Enabled() && slices.Contains(tt.keys, h.Key) && h.Key != "l" && h.Key != "d" {
				t.Errorf("screen %d after %q: got %s %s offered", tt.at, tt.open, h.Key, h.Desc)
			}
		}
		s.assertCalls()
	}
}

// Marked items are held in one call, after a dialog that counts and lists them.
func TestHoldMany(t *testing.T) {
	t.Parallel()
	s := newDriver(t, newFullService()).showTab(atQueues).press("enter", " ", " ", " ", "h").sees("Hold 3 items?", itemIDs+"0000", itemIDs+"0002")
	s.press("enter", "y").sees("enter a reason").types("loops").press("enter", "y")
	s.assertCalls("hold 3 by cli:test: loops").sees("held 3 items").lacks("marked")
	if n := len(s.fake().quarantine); n != 9 {
		t.Errorf("got %d in quarantine; want 3 new and 6 existing", n)
	}
}

// Items beyond the relay's batch limit stay marked, so that repeating the key handles them.
func TestRemainingItemsStayMarked(t *testing.T) {
	t.Parallel()
	f := newFullService()
	f.batchLimit = 2
	s := newDriver(t, f).showTab(atQueues).press("enter", " ", " ", " ", "h").types("loops").press("enter", "y")
	s.assertCalls("hold 2 by cli:test: loops").sees("held 2 items, 1 left: repeat the action for the rest", "1 marked")
	s.press("h").sees("Hold 1 item?", itemIDs+"0002").types("loops").press("enter", "y")
	s.assertCalls("hold 2 by cli:test: loops", "hold 1 by cli:test: loops").sees("held 1 item").lacks("marked").lacks("left:")
	f.batchLimit = 1
	s.showTab(atQuarantine).press(showHeldKeys...).press(" ", " ", "l").sees("Release 2 items?").press("y")
	s.assertCalls("hold 2 by cli:test: loops", "hold 1 by cli:test: loops", "release 1 by cli:test: ").sees("1 left: repeat the action for the rest", "1 marked")
}

// If rows move while a dialog is open, the action still applies to the original row, or
// reports that it is gone.
func TestRowsMoveUnderDialog(t *testing.T) {
	t.Parallel()
	f := newFullService()
	s := newDriver(t, f).showTab(atQueues).press("enter", "h").types("why").sees(itemIDs + "0000  from reviewer to studio")
	f.mu.Lock()
	f.items = slices.Clone(f.items[1:]) // as if pulled and acknowledged
	f.mu.Unlock()
	s.advance(3*time.Second).sees(itemIDs+"0000  from reviewer to studio", "why").press("enter", "y")
	s.assertCalls("hold 0 by cli:test: why").sees("✗ gone: held 0 items of 1 · not done: " + itemIDs + "0000")

	// The selection stays on its row when a row is inserted above it.
	f = newFullService()
	s = newDriver(t, f).showTab(atEnrolments).press("j", "x").sees("To confirm, type reviewer")
	f.mu.Lock()
	f.enrolments = append([]admin.Enrolment{{Host: hostNamed(900, "aaa"), EnrolledAt: clock}}, f.enrolments...)
	f.mu.Unlock()
	s.advance(3 * time.Second).types("left the company").press("enter").types("reviewer").press("enter")
	s.assertCalls("revoke reviewer 1 by cli:test: left the company").sees("▸  reviewer", "revoked")
}

// Revoking requires the host's full name, or its fingerprint if the name is hard to type.
func TestRevokeRequiresTypedName(t *testing.T) {
	t.Parallel()
	s := newDriver(t, newFullService()).showTab(atEnrolments).press("x").types("gone").press("enter").types("studi").press("enter")
	s.assertCalls().sees("type studio to confirm").types("o").press("enter").assertCalls("revoke studio 1 by cli:test: gone")
	for _, name := range hostile {
		h := hostNamed(3, name)
		if got := confirmWordFor(h); got != h.Fingerprint && !widget.IsPlainASCII(got) {
			t.Errorf("for %q: got %q to type; want its fingerprint", name, got)
		}
	}
	if h := hostNamed(3, "ann’s"); confirmWordFor(h) != h.Fingerprint {
		t.Error("a non-ASCII name is used as the confirmation word")
	}
}

// A block's duration starts at the confirmation. An invalid duration leaves the dialog open.
func TestBlockDuration(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		text string
		want time.Duration
	}{{"1h", time.Hour}, {"24h", 24 * time.Hour}, {"7d", 7 * 24 * time.Hour}, {"90m", 90 * time.Minute}, {"until unblocked", 0}} {
		f := newFullService()
		s := newDriver(t, f).showTab(atEnrolments).press("enter", "b", "ctrl+u").types(tt.text).press("enter").types("floods")
		s.advance(time.Minute).press("enter", "y").assertCalls("block studio 1 by cli:test: floods").sees("studio", "blocked")
		want := time.Time{}
		if tt.want > 0 {
			want = s.now.Add(tt.want)
		}
		if got := f.enrolments[0].Denial.Until; !got.Equal(want) {
			t.Errorf("%s: got an end at %v; want %v", tt.text, got, want)
		}
	}
	for _, text := range []string{"", "x", "-1h", "0d", "1e9d", "99999999999999999999h", "NaNd", "1M"} {
		s := newDriver(t, newFullService()).showTab(atEnrolments).press("b", "ctrl+u").types(text).press("enter").types("why").press("enter", "y").assertCalls()
		if !s.screen().isTyping() {
			t.Errorf("%q: got the dialog closed; want it to say what is wrong", text)
		}
	}
}

// Held items and refused pushes offer different actions.
func TestQuarantineActions(t *testing.T) {
	t.Parallel()
	f := newFullService()
	f.deliveries = nil
	s := newDriver(t, f).showTab(atQuarantine).press("d").sees("keys for a held item: release (l), discard (x)").assertCalls()
	s.press("G", "l").sees("can only be dismissed").assertCalls()
	s.press("g", " ", " ", "G", " ", "l").sees("Release 2 items?", "Skipped: 1 marked row of another kind.").press("y")
	s.assertCalls("release 2 by cli:test: ").sees("released 2 items")
	s.press("g", "x").types("poison").press("enter").types("discard").press("enter")
	s.assertCalls("release 2 by cli:test: ", "discard 1 by cli:test: poison").sees("discarded 1 item; its sender will be notified")
	s.press("g", " ", " ", "d").sees("Dismiss 2 refused pushes?").press("y").sees("dismissed 2 of 2")
	s.press("/").types("held").press("enter").sees("nothing found for held", "filter: held")
	s.press("/").types(" nonsense").press("enter").sees("nothing found for held nonsense", "filter: held")
}

func TestRemovedItemOffersNoActions(t *testing.T) {
	t.Parallel()
	f := newFullService()
	s := newDriver(t, f).showTab(atQueues).press("enter", "enter").sees("state           queued")
	if !s.offers(keys.Hold) {
		t.Error("hold is not offered for a queued item")
	}
	f.mu.Lock()
	f.items = nil
	f.mu.Unlock()
	s.advance(3 * time.Second).sees("REMOVED").press("h").assertCalls()
	if s.offers(keys.Hold) || s.screen().isTyping() {
		t.Error("hold is offered for a removed item")
	}
}

// An item's details show its metadata but never its body.
func TestItemDetail(t *testing.T) {
	t.Parallel()
	newDriver(t, newFullService()).showTab(atQueues).press("enter", "enter").
		sees(itemIDs+"0000", "ab12ab12", "2026-03-04 13:36:07Z  (1h30m ago)", "(in 14d00h)", "reviewer", "300 bytes", "never shown")
}

// y copies the id, the key, the path or the command.
func TestCopyOnListsAndDetails(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		at   int
		keys []string
		want string
	}{
		{"a queue", atQueues, nil, hostNamed(1, "").Key.String()},
		{"an item in a list", atQueues, []string{"enter"}, itemIDs + "0000"},
		{"an item", atQueues, []string{"enter", "enter"}, itemIDs + "0000"},
		{"a host", atEnrolments, []string{"enter"}, hostNamed(1, "").Key.String()},
		{"a held item", atQuarantine, showHeldKeys, itemIDs + "0009"},
		{"an unconfirmed alert", atQuarantine, nil, alertIDs + "8998"},
		{"an alert", atQuarantine, []string{"enter"}, alertIDs + "8998"},
		{"one of all alerts", atQuarantine, []string{"e"}, alertIDs + "9000"},
		{"a backup", atBackups, nil, "/data/backups/" + backupNamed(70)},
		{"a restore command", atBackups, []string{"t"}, "agentmbx relay restore /data/backups/" + backupNamed(70) + " --store-dir /data"},
		{"an invalid backup", atBackups, []string{"G", "k", "t"}, "/data/backups/" + backupNamed(65)},
	} {
		got := ""
		newDriver(t, newFullService(), copyTo(&got)).showTab(tt.at).press(tt.keys...).press("y")
		if got != tt.want {
			t.Errorf("%s: got %q; want %q", tt.name, got, tt.want)
		}
	}
}

// The command quotes paths for the shell. For a remote relay it comes from the backup's manifest.
func TestRestoreCommand(t *testing.T) {
	t.Parallel()
	e := fullBackups()[0]
	e.Path = "/data/it's here/b.db"
	here := env{storeDir: "/data"}
	if got, want := here.restoreCommand(e), `agentmbx relay restore '/data/it'\''s here/b.db' --store-dir /data`; got != want {
		t.Errorf("got %s; want %s", got, want)
	}
	remote := env{}
	if got := remote.restoreCommand(e); got != e.Receipt.Restore {
		t.Errorf("remote relay: got %s; want %s", got, e.Receipt.Restore)
	}
	foreign := e
	foreign.Ours = false
	for _, bad := range []backup.Entry{fullBackups()[5], foreign} {
		if text := newBackup(pane{}, bad).view(80, 40); strings.Contains(text, "agentmbx relay restore") || !strings.Contains(text, "Do not restore") {
			t.Errorf("got\n%s\nwant no restore command", text)
		}
	}
}

// The relay's refusal to start a job that is already running is displayed.
func TestRunIsRefused(t *testing.T) {
	t.Parallel()
	f := newFullService()
	f.startJobErr = errors.New("the job is running: backup")
	newDriver(t, f).showTab(atBackups).press("b", "y").sees("✗ the job is running: backup")
}

func TestBackupsTracksRunStartedElsewhere(t *testing.T) {
	t.Parallel()
	m := newBackups(pane{env: env{svc: admin.AsAPI(newFullService())}})
	run := jobs.Run{ID: 7, Job: admin.JobBackup, StartedAt: clock.Add(-time.Minute), Progress: &jobs.Progress{Stage: "copy", Done: 1, Total: 2}}
	m, _ = m.update(tickMsg(clock))
	m, cmd := m.update(response[backupsData]{value: backupsData{running: &run}})
	if cmd == nil || !strings.Contains(m.view(80, 20), "backup: run 7 for 1m00s") || !strings.Contains(m.view(80, 20), "50% copy") {
		t.Errorf("got\n%s\nwant the run's progress", m.view(80, 20))
	}
	run.Outcome, run.Job, run.Result = "failed", admin.JobDrill, mustJSON(drillFixture(false))
	m, _ = m.update(runMsg{run: run, id: 7})
	if got := m.view(80, 40); !strings.Contains(got, "FAIL  same items") || !strings.Contains(got, "ok    restore") {
		t.Errorf("got\n%s\nwant the checklist", got)
	}
	v := backup.Report{File: "/data/b.db", Good: true, Checks: []backup.Check{{Name: "sha256", OK: true, Text: "as the receipt says"}}}
	if got := newVerifyChecklist(pane{}, v).view(80, 20); !strings.Contains(got, "✓ a good backup: 1 checks") || !strings.Contains(got, "ok    sha256") {
		t.Errorf("got\n%s\nwant the verification", got)
	}
}
