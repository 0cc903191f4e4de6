// Package widget draws text, panels, tables, charts and inputs for the TUI. It knows nothing about the relay.
//
// Widths are counted in terminal cells. Functions that take plain text sanitise it.
// Functions that take styled text expect sanitised text with the styles of a Theme.
package widget

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Sanitise makes untrusted text safe to display on one line. It replaces control
// characters, bidirectional marks, invisible characters and invalid UTF-8 with visible
// escapes.
func Sanitise(s string) string {
	if IsPlainASCII(s) {
		return s
	}
	var b strings.Builder
	marks := 0 // consecutive combining marks so far
	for i, n := 0, 0; i < len(s); i += n {
		var r rune
		r, n = utf8.DecodeRuneInString(s[i:])
		isMark := unicode.Is(unicode.M, r)
		acceptsMark := i > 0 && marks < maxMarks
		switch {
		case r == utf8.RuneError && n <= 1:
			n = 1
			fmt.Fprintf(&b, `\x%02x`, s[i])
		case isMark && !acceptsMark, !unicode.IsPrint(r), isInvisible(r):
			b.WriteString(escapeRune(r))
		default:
			b.WriteRune(r)
		}
		if isMark {
			marks++
		} else {
			marks = 0
		}
	}
	return b.String()
}

// maxMarks limits the combining marks on one character. Taller stacks are not real text,
// and overlap the neighbouring lines.
const maxMarks = 3

// IsPlainASCII reports whether s contains only printable ASCII.
func IsPlainASCII(s string) bool {
	for i := range len(s) {
		if s[i] < ' ' || s[i] > '~' {
			return false
		}
	}
	return true
}

// isInvisible reports whether r counts as printable but draws nothing, or forms clusters
// whose width differs between terminals.
func isInvisible(r rune) bool {
	switch r {
	case 0x034f, 0x115f, 0x1160, 0x17b4, 0x17b5, 0x2800, 0x3164, 0xffa0, 0xfffd:
		return true
	}
	switch {
	case r == 0x0d4e, r == 0x111c2, r == 0x111c3, r == 0x1193f, r == 0x11941, r == 0x11a3a, 0x11a84 <= r && r <= 0x11a89, r == 0x11d46, r == 0x11f02:
		return true // letters that attach to the next character
	case 0xfe00 <= r && r <= 0xfe0f, 0xe0100 <= r && r <= 0xe01ef:
		return true // variation selectors
	case 0x1f3fb <= r && r <= 0x1f3ff:
		return true // skin tones
	case 0x1f1e6 <= r && r <= 0x1f1ff:
		return true // regional indicators (flags)
	}
	return false
}

func escapeRune(r rune) string {
	switch {
	case r < 0x80:
		return fmt.Sprintf(`\x%02x`, r)
	case r < 0x10000:
		return fmt.Sprintf(`\u%04x`, r)
	}
	return fmt.Sprintf(`\U%08x`, r)
}

// Fit sanitises s and truncates or pads it to exactly w cells.
func Fit(s string, w int) string {
	s = Truncate(s, w)
	return s + strings.Repeat(" ", max(0, w-Width(s)))
}

// FitRight is like Fit but pads on the left.
func FitRight(s string, w int) string {
	s = Truncate(s, w)
	return strings.Repeat(" ", max(0, w-Width(s))) + s
}

// Truncate sanitises s and cuts it to at most w cells, marking a cut with an ellipsis.
func Truncate(s string, w int) string {
	if w <= 0 {
		return ""
	}
	if len(s) > 8*w+64 { // bound the work for long input; the ellipsis replaces a split character
		s = s[:8*w+64]
	}
	if IsPlainASCII(s) {
		if len(s) <= w {
			return s
		}
		return s[:w-1] + "…"
	}
	s = Sanitise(s)
	if Width(s) <= w {
		return s
	}
	return truncateCells(s, w-1) + "…"
}

// truncateLeft is like Truncate, but removes the start of s.
func truncateLeft(s string, w int) string {
	s = Sanitise(s)
	if Width(s) <= w {
		return s
	}
	return Truncate("…"+lastCells(s, w-1), w)
}

// FitStyled cuts or pads an already styled line to exactly w cells.
func FitStyled(s string, w int) string {
	n := Width(s)
	if n > w {
		s = truncateCells(s, max(0, w))
		n = Width(s)
	}
	return s + strings.Repeat(" ", max(0, w-n))
}

// TruncateStyled cuts an already styled line to w cells and preserves its styles.
func TruncateStyled(s string, w int) string {
	if Width(s) <= w {
		return s
	}
	return truncateCells(s, max(0, w))
}

// Wrap sanitises s and breaks it into at most h lines of at most w cells.
func Wrap(s string, w, h int) []string {
	if w <= 0 || h <= 0 {
		return nil
	}
	s = Sanitise(s)
	var lines []string
	for s != "" && len(lines) < h {
		line := truncateCells(s, w)
		if line == "" { // a wide character does not fit in w
			return append(lines, "…")
		}
		if at := strings.LastIndexByte(line, ' '); at > w/2 && len(line) < len(s) && s[len(line)] != ' ' {
			line = line[:at]
		}
		s = strings.TrimPrefix(s[len(line):], " ")
		lines = append(lines, line)
	}
	if s != "" && len(lines) > 0 {
		lines[len(lines)-1] = Truncate(lines[len(lines)-1]+" "+s, w)
	}
	return lines
}

// Block pads or cuts lines to exactly h lines of at most w cells, and joins them.
func Block(lines []string, w, h int) string {
	if h <= 0 {
		return ""
	}
	out := make([]string, h)
	for i := range out {
		if i < len(lines) {
			out[i] = TruncateStyled(lines[i], w)
		}
	}
	return strings.Join(out, "\n")
}

// ToASCII replaces non-ASCII characters with ASCII of the same width, and keeps the styles.
func ToASCII(s string) string {
	if !strings.ContainsFunc(s, func(r rune) bool { return r > '~' }) {
		return s
	}
	var b strings.Builder
	for len(s) > 0 {
		c, w := firstCluster(s)
		s = s[len(c):]
		r, n := utf8.DecodeRuneInString(c)
		to, known := asciiFor[r]
		switch {
		case r == '\x1b', r <= '~' && n == len(c): // a style, or one ASCII character
			b.WriteString(c)
		case known && n == len(c):
			b.WriteByte(to)
		default:
			b.WriteString(strings.Repeat("?", w))
		}
	}
	return b.String()
}

var asciiFor = map[rune]byte{
	'…': '~', '×': 'x', '›': '>', '·': '.', '●': '*',
	'─': '-', '│': '|', '╭': '+', '╮': '+', '╰': '+', '╯': '+',
	'━': '=', '┃': '#', '┏': '#', '┓': '#', '┗': '#', '┛': '#',
	'▸': '>', '•': '*', '↑': '^', '↓': 'v', '←': '<', '→': '>', '✓': '+', '✗': 'x', '–': '-', '▏': '_', '⏎': '#',
	'▁': '_', '▂': '.', '▃': '-', '▄': '=', '▅': '+', '▆': '*', '▇': '#', '█': '@', '░': '.',
}

// HangingIndent puts label before the first row and aligns the other rows with it.
func HangingIndent(label string, rows []string) (lines []string) {
	if len(rows) == 0 {
		return []string{label}
	}
	for _, r := range rows {
		lines, label = append(lines, label+r), strings.Repeat(" ", Width(label))
	}
	return lines
}
