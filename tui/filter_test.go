package tui

import (
	"fmt"
	"testing"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// logReasons adds a log entry for each reason.
func (r *realRelay) logReasons(reasons ...string) {
	r.t.Helper()
	for _, reason := range reasons {
		testkit.Must(r.local.CreateInvite(r.t.Context(), admin.CreateInviteAction{Action: admin.Action{Actor: "ann", Reason: reason}}))
	}
	r.advance(time.Second)
}

// hold sends keys without running their commands, as if the relay were slow to respond.
func (s *driver) hold(text string) (cmds []tea.Cmd) {
	for _, r := range text {
		var cmd tea.Cmd
		if s.app, cmd = s.app.handleMsg(keyNamed(string(r))); cmd != nil {
			cmds = append(cmds, cmd)
		}
	}
	return cmds
}

func TestFilterAppliesWhileItIsTyped(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	r.enrol("studio")
	r.enrol("laptop")
	r.command("hosts").press("/").types("stu").sees("studio").lacks("laptop")
	r.press("ctrl+u").sees("studio", "laptop")
	r.types("lap").press("enter").sees("filter: lap", "laptop").lacks("studio")
}

func TestEscRestoresTheRowsAndTheSelection(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	r.logReasons("evening", "midnight", "morning")
	before := r.command("log ning").press("j").view()
	r.press("/", "ctrl+u").types("mid").sees("midnight").lacks("evening")
	testkit.Equal(t, "the screen", r.press("esc").view(), before)

	late := r.press("/", "ctrl+u").hold("mid")
	r.press("esc").runCmd(tea.Batch(late...))
	testkit.Equal(t, "the screen after a late response", r.view(), before)
}

func TestHalfTypedFilterIsNoError(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	r.enrol("studio")
	r.logReasons("evening")
	r.command("log").press("/")
	for _, key := range "since:12h host:stu" {
		r.press(string(key)).lacks("✗").lacks("could not be loaded")
	}
	r.advance(time.Minute).sees("the filter is incomplete", "evening").lacks("✗")
	r.types("dio").lacks("incomplete").lacks("evening")

	late := r.hold("x")
	r.press("enter").runCmd(tea.Batch(late...))
	r.sees("✗ not found", "evening").lacks("filter:")
}

func TestTypingAFilterKeepsOneLoadInFlight(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	r.logReasons("evening", "midnight")
	held := r.command("log").press("/").hold("midn")
	testkit.Equal(t, "keys that began a request", len(held), 1)
	r.sees("evening", "midnight") // the rows stay until the response arrives
	r.runCmd(held[0])
	r.sees("midnight").lacks("evening")

	// No action can apply to a row that the filter would hide.
	r.press("ctrl+u").hold("midn")
	r.press("enter").lacks("evening")
}

func TestLogFollowsNewEntriesFromTheFirstRow(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	r.logReasons("first")
	r.command("log")
	addEntries := func(prefix string) {
		for i := range 30 {
			r.logReasons(fmt.Sprint(prefix, i))
		}
	}
	addEntries("early-")
	r.sees("early-29")
	r.press("j")
	addEntries("late-")
	r.sees("early-28").lacks("late-29")
	r.press("g").sees("late-29")
}
