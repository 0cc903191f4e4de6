package tui

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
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
		{"revoke", atHosts, []string{"x"}},
		{"block", atHosts, []string{"b"}},
		{"unblock", atHosts, []string{"d", "u"}},
		{"deny", atHosts, []string{"d", "a"}},
		{"back up", atBackups, []string{"b"}},
		{"verify", atBackups, []string{"v"}},
		{"drill", atBackups, []string{"d"}},
	} {
		for _, no := range [][]string{{"esc"}, {"enter", "enter", "enter", "enter"}, {"n", "esc"}} {
			s := newDriver(t, newFullService()).showTab(tt.at).press(tt.open...)
			if !s.app.isTyping() {
				t.Fatalf("%s: got no dialog\n%s", tt.name, s.view())
			}
			s.press(no...).press("esc").assertCalls()
		}
		// Digits do not switch tabs while a dialog is open.
		s := newDriver(t, newFullService()).showTab(tt.at).press(tt.open...).press("1", "7")
		if s.app.baseTab != tt.at || !s.app.isTyping() {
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
		{atHosts, nil, []string{"b", "u", "x"}},
		{atHosts, []string{"enter"}, []string{"b", "u", "x"}},
		{atHosts, []string{"d"}, []string{"a", "u"}},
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
			if s.app.isTyping() {
				t.Errorf("screen %d after %q: %s opened a dialog", tt.at, tt.open, k)
			}
		}
		for _, b := range s.app.currentKeys() {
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
	s.assertCalls("hold 3 by cli:test: loops").sees("held 3 of 3 items").lacks("marked")
	if n := len(s.fake().quarantine); n != 9 {
		t.Errorf("got %d in quarantine; want 3 new and 6 existing", n)
	}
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
	s.assertCalls("hold 0 by cli:test: why").sees("✗ not held: gone: " + itemIDs + "0000")

	// The selection stays on its row when a row is inserted above it.
	f = newFullService()
	s = newDriver(t, f).showTab(atHosts).press("j", "x", "tab").sees("To confirm, type reviewer").press("up")
	f.mu.Lock()
	f.enrolments = append([]admin.Enrolment{{Host: hostNamed(900, "aaa"), EnrolledAt: clock}}, f.enrolments...)
	f.mu.Unlock()
	s.advance(3 * time.Second).types("left the company").press("enter").types("reviewer").press("enter")
	s.assertCalls("revoke reviewer 1 by cli:test: left the company").sees("▸  reviewer", "revoked")
}

// Revoking requires the host's full name, or its fingerprint if the name is hard to type.
func TestRevokeRequiresTypedName(t *testing.T) {
	t.Parallel()
	s := newDriver(t, newFullService()).showTab(atHosts).press("x").types("gone").press("enter").types("studi").press("enter")
	s.assertCalls().sees("type studio to confirm").types("o").press("enter").assertCalls("revoke studio 1 by cli:test: gone")

}

// A block's duration starts at the confirmation. An invalid duration leaves the dialog open.
func TestBlockDuration(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		text string
		want time.Duration
	}{{"1h", time.Hour}, {"24h", 24 * time.Hour}, {"7d", 7 * 24 * time.Hour}, {"90m", 90 * time.Minute}, {"until unblocked", 0}} {
		f := newFullService()
		s := newDriver(t, f).showTab(atHosts).press("enter", "b", "ctrl+u").types(tt.text).press("enter").types("floods")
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
		s := newDriver(t, newFullService()).showTab(atHosts).press("b", "ctrl+u").types(text).press("enter").types("why").press("enter", "y").assertCalls()
		if !s.app.isTyping() {
			t.Errorf("%q: got the dialog closed; want it to say what is wrong", text)
		}
	}
}

// Held items and refused pushes offer different actions.
func TestQuarantineActions(t *testing.T) {
	t.Parallel()
	f := newFullService()
	f.deliveries = nil
	s := newDriver(t, f).showTab(atQuarantine).press("d").sees("you can release (l), discard (x)").assertCalls()
	s.press("G", "l").sees("you can dismiss (d)").assertCalls()
	s.press("g", " ", " ", "G", " ", "l").sees("Release 2 items?", "Skipped: 1 marked row to which this does not apply.").press("y")
	s.assertCalls("release 2 by cli:test: ").sees("released 2 of 2 items")
	s.press("g", "x").types("poison").press("enter").types("discard").press("enter")
	s.assertCalls("release 2 by cli:test: ", "discard 1 by cli:test: poison").sees("discarded 1 of 1 item; notice: queued")
	s.press("g", " ", " ", "d").sees("Dismiss 2 refused pushes?").press("y").sees("dismissed 2 of 2")
	s.press("/").types("held").press("enter").sees("nothing found for held", "filter: held")
	s.press("/").types(" nonsense").press("enter").sees("nothing found for held nonsense", "filter: held")
}

func TestRemovedItemOffersNoActions(t *testing.T) {
	t.Parallel()
	f := newFullService()
	s := newDriver(t, f).showTab(atQueues).press("enter", "enter").sees("accepted")
	if !s.offers("hold") {
		t.Error("hold is not offered for a queued item")
	}
	f.mu.Lock()
	f.items = nil
	f.mu.Unlock()
	s.advance(3 * time.Second).sees("REMOVED").press("h").assertCalls()
	if s.offers("hold") || s.app.isTyping() {
		t.Error("hold is offered for a removed item")
	}
}

// An item's details show its metadata but never its body.
func TestItemDetail(t *testing.T) {
	t.Parallel()
	newDriver(t, newFullService()).showTab(atQueues).press("enter", "enter").
		sees(itemIDs+"0000", "ab12ab12", "2026-03-04T13:36:07Z (1 hour ago)", "(in 14 days)", "reviewer", "300 B", "never shown")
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
		{"a host", atHosts, []string{"enter"}, hostNamed(1, "").Key.String()},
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

// The relay's refusal to start a job that is already running is displayed.
func TestRunIsRefused(t *testing.T) {
	t.Parallel()
	f := newFullService()
	f.startJobErr = errors.New("the job is running: backup")
	newDriver(t, f).showTab(atBackups).press("b", "y").sees("✗ the job is running: backup")
}
