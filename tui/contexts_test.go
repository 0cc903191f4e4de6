package tui

import (
	"errors"
	"testing"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// withContexts starts the TUI on the context "staging", and adds "prod".
func withContexts(prod admin.API, more ...Context) func(*Options) {
	return func(o *Options) {
		o.Context = "staging"
		o.Contexts = append(more, Context{Name: "prod", Where: "https://prod.example", Connect: func() (admin.API, error) { return prod, nil }})
	}
}

// pressLate presses a key and returns its command without running it.
func (s *driver) pressLate(name string) (cmd tea.Cmd) {
	s.app, cmd = s.app.handleMsg(keyNamed(name))
	return cmd
}

func TestSwitchKeepsNothingOfTheOldRelay(t *testing.T) {
	t.Parallel()
	for _, lateErr := range []error{nil, errDisconnected} {
		old, prod := newFullService(), newRealRelay(t)
		old.overview.ReadOnly = true
		prod.enrol("prod-host")
		s := newDriver(t, old, withContexts(prod.local))
		s.press("2", "/", "s", "enter").sees("filter: s", "read-only")
		late := tea.Batch(s.pressLate("3"), s.press(":").types("studio").pressLate("enter"))
		s.command("ctx prod").press("2").lacks("filter:").press("3").sees("prod-host", "healthy").lacks("read-only")
		s.press(":").types("studio").pressLate("enter")
		want := s.view()
		old.fail(lateErr)
		s.runCmd(late)
		s.sees(want).press("b").sees("on relay prod").press("enter", "x", "enter", "y").sees("until 2026-03-05")
		old.fail(nil)
		s.command("ctx staging").sees("read-only").assertCalls()
	}
}

func TestSwitchIsRefusedOrCancelled(t *testing.T) {
	t.Parallel()
	broken := Context{Name: "broken", Connect: func() (admin.API, error) { return nil, errors.New("no token file") }}
	s := newDriver(t, newFullService(), withContexts(newFullService(), broken))
	s.command("ctx nope").sees(`no context "nope"`).command("ctx broken").sees("not switched to broken: no token file")

	connect := s.press(":").types("ctx p").press("tab").pressLate("enter")
	s.press("5", "b", "y").sees("switching to prod").assertCalls().press("esc").runCmd(connect)
	s.lacks("prod")

	write := s.press("3", "b", "enter", "x", "enter").pressLate("y")
	s.command("ctx prod").sees("wait for the result of your change to staging").runCmd(write)
	s.sees("blocked studio").command("ctx prod").sees("switched to prod")
}

func TestReadOnlyFlagAppliesToEveryContext(t *testing.T) {
	t.Parallel()
	s := newDriver(t, newFullService(), withContexts(newFullService()), readOnly).command("ctx prod").sees("prod", "read-only")
	if _, err := s.app.service.RotateEpoch(t.Context(), admin.Action{}); !errors.Is(err, errkind.ErrRefused) {
		t.Errorf("got %v; want a refusal", err)
	}
}

func TestFolderWithTheNameOfAContext(t *testing.T) {
	t.Parallel()
	s := newDriver(t, newFullService(), withContexts(newRealRelay(t).local), func(o *Options) { o.Context, o.Where = "", "prod" })
	s.command("ctx prod").sees("healthy").command("ctx").press("enter").sees("./prod", "2 ALARMS")
}

func TestContextsShowEachRelaysHealth(t *testing.T) {
	t.Parallel()
	down := newFullService()
	down.fail(errDisconnected)
	s := newDriver(t, down, withContexts(admin.ReadOnly(newRealRelay(t).local)))
	s.command("ctx").inOrder("disconnected", "staging (current)", "unavailable", "prod", "healthy", "read-only").fits()

	down.fail(nil)
	var cmd tea.Cmd
	s.app, cmd = s.app.sendToTab(s.app.current, s.app.tabs[s.app.current].Load(s.app.env())())
	probes := cmd().(tea.BatchMsg)
	s.runCmd(probes[1]) // staging hangs
	s.advance(slowResponse).inOrder("staging (current)", "no response", "prod", "healthy").runCmd(probes[0])
	s.inOrder("staging (current)", "2 alarms").press("j", "enter").sees("switched to prod", "read-only")
}

func TestCrowdedHeaderNamesTheRelay(t *testing.T) {
	t.Parallel()
	f := newFullService()
	f.overview.Maintenance = &relay.Maintenance{}
	s := newDriver(t, f, readOnly, func(o *Options) { o.Context = "production-eu-west-1" }).press("1", "p")
	f.fail(errDisconnected)
	s.advance(time.Hour).sees("production-eu-west-1", "DISCONNECTED · MAINTENANCE · read-only · PAUSED")
}
