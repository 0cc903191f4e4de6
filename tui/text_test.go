package tui

import (
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/charmbracelet/x/ansi"

	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// Sanitised text is printable, and sanitising it again changes nothing.
func FuzzSanitise(f *testing.F) {
	for _, s := range hostile {
		f.Add(s, 10)
	}
	f.Fuzz(func(t *testing.T, s string, w int) {
		w = w & 0xff
		c := widget.Sanitise(s)
		if !utf8.ValidString(c) || widget.Sanitise(c) != c {
			t.Fatalf("Sanitise(%q): got %q, sanitised again %q", s, c, widget.Sanitise(c))
		}
		for _, r := range c {
			if !unicode.IsPrint(r) {
				t.Fatalf("Sanitise(%q): got %q with %U", s, c, r)
			}
		}
		if byCluster, byRune := ansi.StringWidth(c), wcwidth(c); widget.Width(c) < max(byCluster, byRune) {
			t.Fatalf("width(%q): got %d; a terminal may draw %d cells, or %d", c, widget.Width(c), byCluster, byRune)
		}
		for name, got := range map[string]string{"fit": widget.Fit(s, w), "fitRight": widget.FitRight(s, w)} {
			if widget.Width(got) != w {
				t.Fatalf("%s(%q, %d): got %q of %d cells", name, s, w, got, widget.Width(got))
			}
		}
		if got := widget.Truncate(s, w); widget.Width(got) > w {
			t.Fatalf("Truncate(%q, %d): got %q of %d cells", s, w, got, widget.Width(got))
		}
		for _, l := range widget.Wrap(s, w, 5) {
			if widget.Width(l) > max(1, w) {
				t.Fatalf("wrap(%q, %d): got %q of %d cells", s, w, l, widget.Width(l))
			}
		}
		if got := widget.ToASCII(c); widget.Width(got) != widget.Width(c) || strings.ContainsFunc(got, func(r rune) bool { return r > '~' }) {
			t.Fatalf("ToASCII(%q): got %q of %d cells; want %d", c, got, widget.Width(got), widget.Width(c))
		}
	})
}

// wcwidth returns the width of s on a terminal that adds up the widths of its runes.
func wcwidth(s string) (n int) {
	for _, r := range widget.StripStyles(s) {
		switch {
		case r <= '~', r == '─', r == '│': // most of a view
			n++
		case !unicode.In(r, unicode.Mn, unicode.Me):
			n += max(1, ansi.StringWidth(string(r)))
		}
	}
	return n
}

func TestTerminal(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name          string
		env           map[string]string
		colour, ascii bool
	}{
		{"usual", map[string]string{"LANG": "de_DE.UTF-8"}, true, false},
		{"no colour", map[string]string{"LANG": "C.utf8", "NO_COLOR": "yes"}, false, false},
		{"empty NO_COLOR", map[string]string{"LANG": "C.utf8", "NO_COLOR": ""}, true, false},
		{"LANG=C", map[string]string{"LANG": "C"}, true, true},
		{"LC_ALL wins", map[string]string{"LANG": "de_DE.UTF-8", "LC_ALL": "C"}, true, true},
		{"LC_CTYPE wins", map[string]string{"LANG": "C", "LC_CTYPE": "C.UTF-8"}, true, false},
		{"nothing", nil, true, true},
	} {
		colour, ascii := Terminal(func(k string) string { return tt.env[k] })
		if colour != tt.colour || ascii != tt.ascii {
			t.Errorf("%s: got colour %v, ascii %v; want %v, %v", tt.name, colour, ascii, tt.colour, tt.ascii)
		}
	}
}
