package widget

import (
	"fmt"
	"strings"
	"testing"
)

func TestSanitise(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ name, in, want string }{
		{"plain", "studio-7", "studio-7"},
		{"escape codes", "\x1b[31mred", `\x1b[31mred`},
		{"clipboard", "\x1b]52;c;eA==\a", `\x1b]52;c;eA==\x07`},
		{"eight-bit code", "\u009b31m", `\u009b31m`},
		{"lines and tabs", "a\nb\tc\r", `a\x0ab\x09c\x0d`},
		{"no text", "a\xffb\xf0\x9f", `a\xffb\xf0\x9f`},
		{"override of direction", "\u202egnp.exe", `\u202egnp.exe`},
		{"isolates and marks", "\u2066a\u2069\u200e\u061c", `\u2066a\u2069\u200e\u061c`},
		{"right to left", "שלום", "שלום"},
		{"wide", "全角", "全角"},
		{"combined", "e\u0301", "e\u0301"},
		{"a mark alone", "\u0301e", `\u0301e`},
		{"a tower of marks", "e" + strings.Repeat("\u0301", 5), "e\u0301\u0301\u0301" + `\u0301\u0301`},
		{"joined", "👩\u200d👧", `👩\u200d👧`},
		{"blank letters", "a\u3164b\u00a0c", `a\u3164b\u00a0c`},
		{"tags", "a\U000e0041", `a\U000e0041`},
		{"the mark of bad text itself", "\ufffd", `\ufffd`},
		{"delete", "\x7f", `\x7f`},
	} {
		if got := Sanitise(tt.in); got != tt.want {
			t.Errorf("%s: got %q; want %q", tt.name, got, tt.want)
		}
	}
}

// Width returns the largest width that any terminal might use.
func TestWidth(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, in string
		want     int
	}{
		{"Thai sara am", "ทำ", 2}, {"Lao sara am", "ນຳ", 2}, {"Devanagari with spacing marks", "हिन्दी", 5}, {"Tamil", "கோ", 2},
		{"marks above", "e\u0301", 1}, {"wide", "全角", 4}, {"coloured", "\x1b[31mทำ\x1b[0m", 2}, {"nothing", "", 0},
	} {
		if got := Width(tt.in); got != tt.want {
			t.Errorf("%s: got %d cells of %q; want %d", tt.name, got, tt.in, tt.want)
		}
	}
	if got, want := TruncateStyled("\x1b[31mทำทำ\x1b[0m", 3), "\x1b[31mทำ\x1b[0m"; got != want {
		t.Errorf("cut: got %q; want %q", got, want)
	}
}

func TestFit(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		in   string
		w    int
		want string
	}{
		{"abc", 5, "abc  "}, {"abcdef", 4, "abc…"}, {"全角文字", 5, "全角…"}, {"全角文字", 4, "全… "}, {"全", 1, "…"}, {"abc", 0, ""}, {"e\u0301e\u0301e\u0301", 2, "e\u0301…"},
	} {
		if got := Fit(tt.in, tt.w); got != tt.want {
			t.Errorf("fit(%q, %d): got %q; want %q", tt.in, tt.w, got, tt.want)
		}
	}
}

func TestDrawing(t *testing.T) {
	t.Parallel()
	theme := NewTheme()
	for _, tt := range []struct{ name, got, want string }{
		{"zeros", BarChart([]int64{0, 0}, 0, 1, 1)[0], "▁▁"},
		{"the lowest positive value is visible", BarChart([]int64{0, 1, 1000}, 1000, 1, 1)[0], "▁▂▇"},
		{"a missing value", BarChart([]int64{-1, 5}, 10, 1, 2)[0], "  ▄▄"},
		{"a gauge that is nearly full", Gauge(0.99, 4), "███░"},
		{"a gauge beyond its limit", Gauge(7, 4), "████"},
		{"ASCII keeps the styles", ToASCII(theme.Selected("▸ a") + theme.Alarm("✗")), "\x1b[7m> a\x1b[0m\x1b[1;31mx\x1b[0m"},
		{"an overlay on wide characters", Overlay(nil, "全角文字の名前です", "x", 18, 1), "全角    x   前です"},
		{"a mark on a border character", fmt.Sprint(Width("─\u0301─│")), "3"},
	} {
		if tt.got != tt.want {
			t.Errorf("%s: got %q; want %q", tt.name, tt.got, tt.want)
		}
	}
}
