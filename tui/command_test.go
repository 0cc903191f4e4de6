package tui

import (
	"strings"
	"testing"

	tea "github.com/charmbracelet/bubbletea"
)

func TestCommandLineJumps(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	studio := r.enrol("studio")
	id := r.sendMessage(studio, r.enrol("build-01"))
	r.enrol("build-02")
	r.enrol("jobs")
	fp := studio.Pub().Fingerprint()
	for line, want := range map[string][]string{
		"Jobs":                 {"[6 Jobs]"},
		"quar":                 {"[4 Quarantine"},
		"hosts jobs":           {"[3 Hosts]", "filter: jobs"},
		"studio":               {"[studio]", fp},
		"STUDIO":               {"[studio]"},
		fp:                     {"[studio]"},
		fp[:9]:                 {"[studio]"},
		studio.Pub().String():  {"[studio]"},
		"build":                {"[3 Hosts]", "build-01", "build-02"},
		id:                     {"[Trace]", "trace of " + id},
		strings.ToLower(id):    {"trace of " + id},
		"receipt:" + id + ":1": {"trace of receipt:" + id},
		"trace  any id ":       {"trace of any id"},
		"help":                 {"Everywhere", ":trace ID", ":gadgets"},
		"nobody":               {`no screen, host or message ID matches "nobody"`},
		"":                     {"[1 Overview]"},
	} {
		newDriver(t, r.local, newGadgets(0).register).command(line).sees(want...)
	}
	s := newDriver(t, r.local).showTab(atHosts).press("enter").command("enrolments studio").sees("filter: studio").lacks("build-01")
	s.command("studio").press("b", "enter").types("why").press("enter", "y").sees("until 2026-03-05").press("esc").sees("[3 Hosts]")
}

func TestCommandLineCompletes(t *testing.T) {
	t.Parallel()
	s := newDriver(t, newFullService(), newGadgets(0).register).press(":").sees("tab: ctx gadgets trace overview")
	s.types("qu").sees("tab: queues quarantine quit").press("tab").sees(":queues▏").press("tab").sees(":quarantine▏")
	s.press("enter").sees("[4 Quarantine")
	s.press(":", "t", "tab", " ").sees(":trace ID  follow a message").press("esc").sees("[4 Quarantine", "q quit")
}

func TestCommandLineQuits(t *testing.T) {
	t.Parallel()
	s := newDriver(t, newFullService()).showTab(atQueues).press("enter", ":", "q")
	if _, cmd := s.app.handleMsg(keyNamed("enter")); cmd == nil || cmd() != (tea.QuitMsg{}) {
		t.Error(":q did not quit")
	}
}

func TestLateSearchResultIsDropped(t *testing.T) {
	t.Parallel()
	s := newDriver(t, newFullService()).press(":").types("studio")
	var late tea.Cmd
	s.app, late = s.app.handleMsg(keyNamed("enter"))
	s.showTab(atJobs).runCmd(late)
	s.sees("[6 Jobs]")
}

func FuzzCommandLine(f *testing.F) {
	for _, s := range hostile {
		f.Add(s)
		f.Add("queues " + s)
		f.Add("trace " + s)
	}
	f.Fuzz(func(t *testing.T, line string) {
		s := newDriver(t, newFullService(), newGadgets(1).register).press(":")
		s.send(paste(line))
		s.fits().press("enter").fits()
	})
}
