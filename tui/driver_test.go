package tui

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// driver runs the app without a terminal or timers. It sends keys to the model and runs the
// resulting commands synchronously.
type driver struct {
	t   testing.TB
	app app
	now time.Time
	// commands that wait for pollRuns
	scheduled []tea.Cmd
}

// The indexes of the numbered tabs.
const (
	atOverview = iota
	atQueues
	atHosts
	atQuarantine
	atBackups
	atJobs
	atLog
)

// showHeldKeys is the key sequence that limits the quarantine list to held items.
var showHeldKeys = []string{"o", "o"}

func newDriver(t testing.TB, svc admin.API, change ...func(*Options)) *driver {
	s := &driver{t: t, now: clock}
	o := Options{Service: svc, Actor: "cli:test", Where: "/data", StoreDir: "/data", Gone: isDisconnected, Now: func() time.Time { return s.now }}
	o.schedule = func(_ time.Duration, then func(time.Time) tea.Msg) tea.Cmd {
		return func() tea.Msg {
			s.scheduled = append(s.scheduled, func() tea.Msg { return then(s.now) })
			return nil
		}
	}
	for _, f := range change {
		f(&o)
	}
	s.app = newApp(o)
	s.resize(80, 24)
	return s
}

func readOnly(o *Options) { o.ReadOnly = true }

// send passes msg to the app and runs the resulting commands.
func (s *driver) send(msg tea.Msg) {
	s.t.Helper()
	next, cmd := s.app.handleMsg(msg)
	s.app = next
	s.runCmd(cmd)
}

func (s *driver) runCmd(cmd tea.Cmd) {
	if cmd == nil {
		return
	}
	switch msg := cmd().(type) {
	case nil:
	case tea.BatchMsg:
		for _, c := range msg {
			s.runCmd(c)
		}
	default:
		s.send(msg)
	}
}

// pollRuns runs the pending polls of job runs.
func (s *driver) pollRuns() *driver {
	s.t.Helper()
	waiting := s.scheduled
	s.scheduled = nil
	for _, cmd := range waiting { // assume that they belong to the current screen
		s.runCmd(s.app.routeToTab(s.app.tabs[s.app.current].id, cmd))
	}
	return s
}

func (s *driver) resize(w, h int) { s.send(tea.WindowSizeMsg{Width: w, Height: h}) }

// showTab switches to a tab and loads it.
func (s *driver) showTab(at int) *driver {
	s.press(string(rune('1' + at)))
	return s
}

func (s *driver) press(names ...string) *driver {
	s.t.Helper()
	for _, n := range names {
		s.send(keyNamed(n))
	}
	return s
}

func keyNamed(n string) tea.KeyMsg {
	for k, name := range map[tea.KeyType]string{tea.KeyEnter: "enter", tea.KeyEsc: "esc", tea.KeyTab: "tab", tea.KeyUp: "up", tea.KeyDown: "down",
		tea.KeyPgDown: "pgdown", tea.KeyHome: "home", tea.KeyEnd: "end", tea.KeyBackspace: "backspace", tea.KeyCtrlU: "ctrl+u",
		tea.KeyLeft: "left", tea.KeyRight: "right", tea.KeyDelete: "delete", tea.KeyCtrlW: "ctrl+w", tea.KeyCtrlV: "ctrl+v", tea.KeyCtrlO: "ctrl+o"} {
		if n == name {
			return tea.KeyMsg{Type: k}
		}
	}
	if n == " " {
		return tea.KeyMsg{Type: tea.KeySpace, Runes: []rune{' '}}
	}
	return tea.KeyMsg{Type: tea.KeyRunes, Runes: []rune(n)}
}

// types enters text one character at a time.
func (s *driver) types(text string) *driver {
	s.t.Helper()
	for _, r := range text {
		s.press(string(r))
	}
	return s
}

// command runs a line on the ":" command line.
func (s *driver) command(line string) *driver {
	s.t.Helper()
	return s.press(":").types(line).press("enter")
}

// advance moves the clock forward and reloads the current screen.
func (s *driver) advance(d time.Duration) *driver {
	s.now = s.now.Add(d)
	s.app.now = s.now
	s.send(reloadMsg{})
	return s
}

func (s *driver) view() string { return s.app.View() }

// text returns the words of the view without its borders, so that a wrapped sentence is whole.
func (s *driver) text() string {
	return strings.Join(strings.Fields(strings.NewReplacer("│", "", "┃", "").Replace(s.view())), " ")
}

// reads is like sees for a text whose spacing does not matter.
func (s *driver) reads(text string) *driver {
	s.t.Helper()
	if !strings.Contains(s.text(), text) {
		s.t.Fatalf("got\n%s\nwant it to read %q", s.view(), text)
	}
	return s
}

// sees fails the test unless the view contains all of texts.
func (s *driver) sees(texts ...string) *driver {
	s.t.Helper()
	for _, text := range texts {
		if !strings.Contains(s.view(), text) {
			s.t.Fatalf("got\n%s\nwant it to show %q", s.view(), text)
		}
	}
	return s
}

func (s *driver) lacks(text string) *driver {
	s.t.Helper()
	if strings.Contains(s.view(), text) {
		s.t.Fatalf("got\n%s\nwant it not to show %q", s.view(), text)
	}
	return s
}

// offers reports whether the current screen has an enabled key with this description.
func (s *driver) offers(description string) bool {
	return slices.ContainsFunc(s.app.currentKeys(), func(b key.Binding) bool { return b.Help().Desc == description && b.Enabled() })
}

// drawScreen draws the current screen and any dialog in w×h cells, without the frame's clipping.
func (s *driver) drawScreen(w, h int) string {
	e := s.app.env()
	e.Width, e.Height = w, h
	view := s.app.tabs[s.app.current].View(e)
	if s.app.dialog != nil && h > 0 {
		return widget.Overlay(nil, view, s.app.dialog.View(e), w, h)
	}
	return view
}

// column returns the first word of every row of the current list, by walking through it.
func (s *driver) column() (words []string) {
	s.press("G", "g")
	for last := ""; s.view() != last; s.press("j") {
		last = s.view()
		_, row, _ := strings.Cut(last, "▸")
		words = append(words, strings.Fields(row)[0])
	}
	return words
}

func mustJSON(v any) []byte { return testkit.Must(json.Marshal(v)) }

// copyTo returns an option that stores the text for the clipboard in dst.
func copyTo(dst *string) func(*Options) {
	return func(o *Options) { o.copyToClipboard = func(s string) { *dst = s } }
}

// fake returns the service, which must be a fakeService.
func (s *driver) fake() *fakeService { return s.app.options.Service.(*fakeService) }

// assertCalls fails the test unless exactly these calls were made.
func (s *driver) assertCalls(want ...string) *driver {
	s.t.Helper()
	if got := s.fake().recordedCalls(); !slices.Equal(got, want) {
		s.t.Errorf("got %q; want %q", got, want)
	}
	return s
}

// inOrder fails the test unless the screen shows the texts in this order.
func (s *driver) inOrder(texts ...string) *driver {
	s.t.Helper()
	if !(kit.Query{Terms: []string{strings.Join(texts, "…")}}).Matches(s.view()) {
		s.t.Fatalf("got\n%s\nwant %q in this order", s.view(), texts)
	}
	return s
}
