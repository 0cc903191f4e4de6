package tui

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/tui/internal/screens"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// assertFits fails the test if view exceeds w×h or contains control characters outside
// style sequences.
func assertFits(t testing.TB, what, view string, w, h int) {
	t.Helper()
	lines := strings.Split(view, "\n")
	if len(lines) > max(h, 1) {
		t.Fatalf("%s at %d×%d: got %d lines", what, w, h, len(lines))
	}
	for _, l := range lines {
		if n := max(widget.Width(l), wcwidth(l)); n > w {
			t.Fatalf("%s at %d×%d: got %d cells in %q", what, w, h, n, l)
		}
		if bare := widget.StripStyles(l); strings.ContainsFunc(bare, func(r rune) bool { return r < ' ' || 0x7f <= r && r <= 0x9f }) {
			t.Fatalf("%s at %d×%d: got codes in %q", what, w, h, l)
		}
	}
}

// keySequences open dialogs, filters and child screens. Each is tried on every tab, or
// with -short only on its quickTabs.
var keySequences = []struct {
	keys      []string
	quickTabs []int
}{
	{nil, []int{atOverview, atQueues, atHosts, atQuarantine, atBackups, atJobs, atLog}},
	{[]string{"enter"}, []int{atQueues, atHosts, atQuarantine, atBackups, atJobs, atLog}},
	{[]string{"enter", "enter"}, []int{atQueues, atJobs}},
	{[]string{"x"}, []int{atHosts, atQuarantine}},
	{[]string{"n"}, []int{atJobs}},
	{[]string{"b"}, []int{atHosts, atBackups}},
	{[]string{"h"}, nil},
	{[]string{"d"}, []int{atHosts, atBackups}},
	{[]string{"t"}, []int{atBackups}},
	{[]string{"v"}, []int{atBackups}},
	{[]string{"enter", "h"}, []int{atQueues}},
	{[]string{"enter", "x"}, []int{atHosts}},
	{[]string{"G", "enter"}, []int{atQuarantine}},
	{[]string{"/", "a"}, []int{atQueues, atLog}},
	{[]string{"?"}, []int{atOverview}},
	{[]string{"enter", "o"}, []int{atQueues}},
	{[]string{"o", "enter"}, []int{atOverview, atBackups}},
	{[]string{"l"}, []int{atBackups}},
	{[]string{"d", "a"}, []int{atHosts}},
	{[]string{"e"}, []int{atQuarantine}},
	{[]string{"e", "t"}, []int{atQuarantine}},
	{[]string{"e", "enter", "G"}, []int{atQuarantine}},
	{[]string{"a"}, []int{atQuarantine}},
	{[]string{"j", "enter", "enter", "G"}, []int{atQueues}},
}

// Every screen and dialog fits every window size, even with hostile names.
func TestScreensFitAnySize(t *testing.T) {
	t.Parallel()
	sizes := [][2]int{{1, 1}, {2, 2}, {3, 40}, {40, 1}, {5, 5}, {20, 4}, {59, 24}, {80, 15}, {81, 25}, {200, 60}, {400, 100}}
	for at := range 7 {
		for _, tc := range keySequences {
			t.Run(fmt.Sprintf("%d %s", at+1, strings.Join(tc.keys, " ")), func(t *testing.T) {
				storetest.SkipUnlessQuick(t, slices.Contains(tc.quickTabs, at))
				t.Parallel()
				s := newDriver(t, newFullService(hostile...), func(o *Options) { o.Colour, o.Where = true, hostile[0] })
				s.showTab(at).press(tc.keys...).fits()
				for _, sz := range sizes {
					w, h := sz[0], sz[1]
					assertFits(t, "screen", s.drawScreen(w, h), w, h)
					s.resize(w, h)
					assertFits(t, "window", s.view(), w, h)
				}
			})
		}
	}
}

// supportedSizes are the window sizes at which every screen must be usable.
var supportedSizes = [][2]int{{minWidth, minHeight}, {70, 20}, {80, 23}, {140, 45}}

var focusedLine = regexp.MustCompile(`┃.*[▏▸].*┃`)

// fits checks the current view at each supported size: it stays inside the window, and
// the frame does not have to clip it. Call it in a screen's tests with data loaded.
func (s *driver) fits() *driver {
	s.t.Helper()
	defer s.resize(s.app.w, s.app.h)
	for _, size := range supportedSizes {
		w, h := size[0], size[1]
		s.resize(w, h)
		assertFits(s.t, "screen", s.drawScreen(w, h-frameLines), w, h-frameLines)
		assertFits(s.t, "window", s.view(), w, h)
		s.lacks("this window is")
		corners := strings.Count(s.view(), "┏") + strings.Count(s.view(), "┛")
		if isWhole := corners == 2 && focusedLine.MatchString(s.view()); corners > 0 && !isWhole {
			s.t.Fatalf("got\n%s\nwant the whole dialog, with its focused line", s.view())
		}
	}
	return s
}

// Every screen, and whatever each of its keys opens, fits every supported size.
//
//test:slow
func TestEveryScreenFits(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	id := r.sendMessage(r.enrol("sender"), r.enrol("target"))
	lines := append([]string{}, tabNames()...)
	for _, spec := range screens.Others() {
		lines = append(lines, spec.Name)
		if spec.Arg != "" {
			lines = append(lines, spec.Name+" "+id, spec.Name+" "+strings.Repeat("全x", 40))
		}
	}
	for _, line := range lines {
		open := func() *driver { return newDriver(t, r.local).command(line) }
		s := open().fits()
		for _, b := range append(s.app.currentKeys(), keyHelp) {
			open().press(b.Keys()[0]).fits()
		}
	}
}

// Random keys, resizes and disconnections never cause a panic or an oversized view.
func TestRandomInput(t *testing.T) {
	t.Parallel()
	for seed := range uint64(8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			r := rand.New(rand.NewPCG(seed, 7))
			f := newFullService(hostile...)
			s := newDriver(t, f, func(o *Options) { o.Colour, o.ASCII = seed%2 == 0, seed%3 == 0 })
			pressed := []string{"1", "2", "3", "4", "5", "6", "7", "tab", "j", "k", "g", "G", "pgdown", "enter", "enter", "esc", "/", "a", "s", "o", "x", "b", "e", "h", "d", "u", "l", "v", "t", "y", "n", " ", "?", "p", "r", "backspace", ":", "S", "R", "left", "pgdown"}
			for range 250 {
				switch r.IntN(12) {
				case 0:
					s.resize(1+r.IntN(160), 1+r.IntN(60))
				case 1:
					f.fail([]error{nil, nil, errDisconnected}[r.IntN(3)])
					s.advance(2e9)
				case 2:
					s.pollRuns()
				default:
					s.press(pressed[r.IntN(len(pressed))])
				}
				assertFits(t, "window", s.view(), s.app.w, s.app.h)
			}
		})
	}
}

// FuzzResize checks that a screen fits any window size with any host name.
func FuzzResize(f *testing.F) {
	for i, s := range hostile {
		f.Add(uint8(i), uint16(80+i), uint16(24), s)
	}
	f.Fuzz(func(t *testing.T, at uint8, w, h uint16, name string) {
		s := newDriver(t, newFullService(name, "studio"))
		s.showTab(int(at) % 7)
		s.resize(1+int(w)%400, 1+int(h)%100)
		assertFits(t, "window", s.view(), s.app.w, s.app.h)
	})
}

// In the smallest window, scrolling reaches the end of every text.
func TestSmallWindowScrolls(t *testing.T) {
	t.Parallel()
	for want, keys := range map[string][]string{
		"last write":        {"1", "o", "r", "G"},
		"Accepts mail from": {"3", "enter", "pgdown"},
		":queues TEXT":      {"3", "?", "G"},
		"still expire":      {"2", "enter", " ", " ", " ", " ", " ", " ", " ", " ", "h", "pgdown", "pgdown"},
	} {
		s := newDriver(t, newFullService())
		s.resize(minWidth, minHeight)
		s.press(keys[:len(keys)-2]...).lacks(want).press(keys[len(keys)-2:]...).sees(want)
	}
}

// assertFitsPlain is assertFits for a view without colour, which must be fully sanitised.
func assertFitsPlain(t testing.TB, what, view string, w, h int) {
	t.Helper()
	assertFits(t, what, view, w, h)
	for l := range strings.SplitSeq(view, "\n") {
		if c := widget.Sanitise(l); c != l {
			t.Fatalf("%s: got %q; want %q", what, l, c)
		}
	}
}

func TestActorsAreWholeOrKeepTheVerifiedName(t *testing.T) {
	t.Parallel()
	const actor = "token:night-shift tcp:192.0.2.7 cli:anna"
	r := newRealRelay(t)
	r.sendMessage(r.enrol("sender"), r.enrol("target"))
	s := newDriver(t, r.local, func(o *Options) { o.Actor = actor })
	s.press("2", "enter", "h").types("suspicious").press("enter", "y", "7").sees("night-shift").lacks("anna")
	s.resize(160, 45)
	s.sees(actor).press("4").sees(actor, "suspicious")
}
