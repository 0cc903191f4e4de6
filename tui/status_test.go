package tui

import (
	"errors"
	"strings"
	"testing"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

// The reason for a failure comes before IDs and counts, so that it is visible at 80×24. It
// stays while the operator moves the selection.
func TestErrorStaysInStatusLine(t *testing.T) {
	t.Parallel()
	f := newFullService()
	s := newDriver(t, f).showTab(atQueues).press("enter", "h").types("why")
	f.mu.Lock()
	f.items = f.items[1:]
	f.mu.Unlock()
	s.press("enter", "y").sees(" ✗ not held: gone", itemIDs+"0000", "held 0 of 1 item")
	assertFits(t, "two lines", s.view(), 80, 24)
	s.press("j", "k", "G").sees("✗ not held")
	s.press("esc").lacks("✗ not held")
	s.press("enter", "h").types("more").press("enter", "y").lacks("✗").sees("held 1 of 1 item")
	s.press("j").lacks("held 1 of 1 item")
}

// While the relay is unreachable, a dialog refuses confirmation but keeps its input. It can
// be confirmed after reconnection.
func TestDialogWaitsForTheRelay(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name     string
		at       int
		open     []string
		typed    string
		confirms []string
		did      string
	}{
		{"hold", atQueues, []string{"enter", "h"}, "odd", []string{"enter", "y"}, "hold 1 by cli:test: odd"},
		{"revoke", atHosts, []string{"x"}, "lost", []string{"enter", "s", "t", "u", "d", "i", "o", "enter"}, "revoke studio 1 by cli:test: lost"},
		{"a job", atJobs, []string{"j", "j", "n"}, "", []string{"y"}, "start backup by cli:test confirm=false args="},
	} {
		f := newFullService()
		s := newDriver(t, f).showTab(tt.at).press(tt.open...).types(tt.typed)
		f.fail(errDisconnected)
		s.advance(3*time.Second).sees("disconnected since").press(tt.confirms...).sees("not connected, so nothing was changed", tt.typed)
		f.fail(nil)
		s.advance(time.Second).lacks("not connected").lacks("disconnected").sees(tt.typed)
		s.press(tt.confirms[len(tt.confirms)-1])
		if got := strings.Join(f.recordedCalls(), "\n"); got != tt.did {
			t.Errorf("%s: got %q done; want %q", tt.name, got, tt.did)
		}
	}
}

// A write that never reached the relay is reported as having changed nothing. The message
// clears on reconnection.
func TestDisconnectDuringWrite(t *testing.T) {
	t.Parallel()
	for _, way := range [][]string{{"2", "enter", "h", "o", "enter", "y"}, {"6", "j", "j", "n", "y"}} {
		f := newFullService()
		s := newDriver(t, f, func(o *Options) { o.Unsent = isDisconnected }).press(way[:len(way)-1]...)
		f.fail(errDisconnected)
		s.press(way[len(way)-1]).sees("disconnected since", "retrying · nothing was changed")
		f.fail(nil)
		s.advance(time.Second).lacks("nothing was changed").lacks("relay gone")
	}
}

// A filter applies while it is typed and is limited to kit.MaxFilterBytes. An empty result names the
// filter, and a rejected filter is undone.
func TestFilters(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name     string
		at       int
		open     []string
		good     string // a filter with matches
		none     string // a filter without matches
		bad, why string // a rejected filter and its error
	}{
		{"queues", atQueues, nil, "build", "no-such", "", ""},
		{"items", atQueues, []string{"enter"}, "receipt", "no-such", "from:nobody", "no host matches \"nobody\""},
		{"items with an invalid kind", atQueues, []string{"enter"}, "receipt", "no-such", "kind:red", "kind: "},
		{"items with an ambiguous host", atQueues, []string{"enter"}, "receipt", "no-such", "from:studio", "matches several hosts"},
		{"enrolments", atHosts, nil, "build", "no-such", "", ""},
		{"deny list", atHosts, []string{"d"}, "24d0-63", "nobody", "", ""},
		{"quarantine", atQuarantine, nil, "alert", "no-such", "to:nobody", "no host matches \"nobody\""},
		{"alerts", atQuarantine, []string{"e"}, "ops", "no-such", "", ""},
		{"log", atLog, nil, "rotate", "no-such", "", ""},
	} {
		s := newDriver(t, newFullService()).showTab(tt.at).press(tt.open...)
		before := s.view()
		s.press("/").types(tt.none).sees("nothing found for " + tt.none)
		if got := s.press("esc").view(); got != before {
			t.Errorf("%s: got\n%s\nafter esc; want\n%s", tt.name, got, before)
		}
		s.press("/").types(tt.good).lacks("nothing found")
		s.press("enter").sees("filter: " + tt.good).lacks("nothing found")
		if tt.bad != "" {
			s.press("/", "ctrl+u").types(tt.bad).press("enter").sees(tt.why, "filter: "+tt.good).lacks("could not be loaded").lacks("nothing found")
		}
		if tt.none != "" {
			s.press("/", "ctrl+u").types(tt.none).press("enter").sees("nothing found for " + tt.none).lacks("nothing is queued")
		}
		s.press("/", "ctrl+u")
		s.send(tea.KeyMsg{Type: tea.KeyRunes, Runes: []rune(strings.Repeat("x", 500)), Paste: true})
		s.resize(300, 24)
		s.sees("/ " + strings.Repeat("x", kit.MaxFilterBytes) + "▏")
	}
}

// A host whose name contains "(gone)" must not be displayed as revoked.
func TestHostNameDoesNotAffectState(t *testing.T) {
	t.Parallel()
	f := newFullService("(gone) alpha", "beta")
	for i := range f.queues {
		f.queues[i].Live = i != 1
	}
	s := newDriver(t, f).showTab(atQueues)
	lines := strings.Split(s.view(), "\n")
	if got, revoked := lines[4], lines[5]; strings.Contains(got, " gone ") || !strings.Contains(revoked, "beta") || !strings.Contains(revoked, " gone ") {
		t.Errorf("got\n%s\n%s\nwant only the second host revoked", got, revoked)
	}
}

// Long alarms are wrapped, so that the commands in them stay visible.
func TestAlarmsAreNotTruncated(t *testing.T) {
	t.Parallel()
	f := newFullService()
	f.overview.Problems = []string{"no verified backup stands in " + strings.Repeat("/long", 20) + " any more; run: agentmbx relay backup", "the last successful drill was 240h0m0s ago; run: agentmbx relay drill"}
	s := newDriver(t, f).showTab(atOverview)
	text := s.text()
	for _, want := range []string{"run: agentmbx relay backup", "run: agentmbx relay drill"} {
		if !strings.Contains(text, want) {
			t.Errorf("got\n%s\nwant %q", s.view(), want)
		}
	}
}

// A dismissed refusal is labelled as such and cannot be dismissed again.
func TestDismissedRefusal(t *testing.T) {
	t.Parallel()
	s := newDriver(t, newFullService()).showTab(atQuarantine).press("G", "enter").sees("refused push").lacks("state")
	s.press("d", "y").sees("dismissed and removed from the list", "dismissed 1 of 1")
	if s.offers("dismiss") || s.press("d").app.isTyping() {
		t.Error("dismiss is offered for a dismissed refusal")
	}
}

// An invalid backup is flagged in the list and has no restore command.
func TestInvalidBackupIsFlagged(t *testing.T) {
	t.Parallel()
	f := newFullService()
	f.backups[0].Verified, f.backups[0].Problem = false, "failed a check at 2026-03-04T15:06:07Z: sha256: another"
	s := newDriver(t, f).showTab(atBackups).sees("INVALID", "…030607Z-000070", "failed a check at 2026-03-04T15:06:07Z: sha256")
	s.press("t").sees("INVALID: failed a check").lacks("agentmbx relay restore")
}

func TestBackupAfterARestoreIsMarked(t *testing.T) {
	t.Parallel()
	f := newFullService()
	f.backups[0].Receipt.AfterRestore = true
	newDriver(t, f).showTab(atBackups).sees("after restore").press("t").sees("a copy of the restored store")
}

// Each empty list has its own message.
func TestEmptyStates(t *testing.T) {
	t.Parallel()
	s := newDriver(t, newEmptyService())
	s.showTab(atHosts).sees("no hosts are enrolled yet").press("o", "o").sees("no host is revoked").press("o").sees("no host is blocked").press("d").sees("no active denials")
	s.showTab(atQuarantine).sees("nothing needs attention").press("o").sees("no alerts need attention").press("o").sees("no held items").press("o").sees("no refused pushes")

}

func TestFailureReplacesHintButNotOutcome(t *testing.T) {
	t.Parallel()
	const cause = "the token was revoked"
	fail := func(s *driver) *driver {
		s.fake().fail(errors.New(cause))
		return s.advance(time.Second).sees("REQUEST FAILED")
	}
	for _, keys := range [][]string{{"5", "b"}, {"5", "enter", "v"}} {
		s := newDriver(t, newFullService(), readOnly).press(keys...).advance(time.Second).sees("not allowed")
		fail(s).sees(cause).lacks("not allowed")
	}
	s := newDriver(t, newFullService()).press("2", "enter", "h", "x", "enter", "y")
	fail(s).sees("held 1 of 1 item").press("j").sees(cause)
}

func TestLateFilterErrorLeavesTheInputOpen(t *testing.T) {
	t.Parallel()
	s := newDriver(t, newFullService()).showTab(atQuarantine).press("/").types("from:nobody")
	late := s.pressLate("enter")
	s.press("/").runCmd(late)
	s.types("ly").sees("/ from:nobodyly▏").assertCalls()
}
