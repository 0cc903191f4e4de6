package widget

import (
	"io"
	"strings"

	"github.com/charmbracelet/lipgloss"
	"github.com/muesli/termenv"
)

// Tone is the meaning of a text, from which a Theme chooses its style.
type Tone int

const (
	Plain Tone = iota
	Strong
	Faint
	Good
	Warn
	Alarm
	Key
	Selected
	Chart
)

// Theme styles text. A nil Theme produces plain text, so colour must never be the only way
// to convey something. It sets no background and uses the terminal's 16-colour palette, so
// it suits light and dark terminals without asking which one it is on.
type Theme struct{ styles map[Tone]lipgloss.Style }

// NewTheme returns the theme for a terminal with colour.
func NewTheme() *Theme {
	const red, green, yellow, cyan = lipgloss.ANSIColor(1), lipgloss.ANSIColor(2), lipgloss.ANSIColor(3), lipgloss.ANSIColor(6)
	renderer := lipgloss.NewRenderer(io.Discard)
	renderer.SetColorProfile(termenv.ANSI)
	plain := renderer.NewStyle()
	bold := plain.Bold(true)
	return &Theme{map[Tone]lipgloss.Style{
		Strong:   bold,
		Faint:    plain.Faint(true),
		Good:     plain.Foreground(green),
		Warn:     plain.Foreground(yellow),
		Alarm:    bold.Foreground(red),
		Key:      bold.Foreground(cyan),
		Selected: plain.Reverse(true),
		Chart:    plain.Foreground(cyan),
	}}
}

// Paint styles one line of sanitised text that has no styles yet.
func (t *Theme) Paint(tone Tone, s string) string {
	if t == nil || tone == Plain || s == "" {
		return s
	}
	return t.styles[tone].Render(s)
}

// Strong makes s bold.
func (t *Theme) Strong(s string) string { return t.Paint(Strong, s) }

// Faint makes s dim.
func (t *Theme) Faint(s string) string { return t.Paint(Faint, s) }

// Alarm makes s bold red.
func (t *Theme) Alarm(s string) string { return t.Paint(Alarm, s) }

// Warn makes s yellow.
func (t *Theme) Warn(s string) string { return t.Paint(Warn, s) }

// Good makes s green.
func (t *Theme) Good(s string) string { return t.Paint(Good, s) }

// Key makes s bold cyan.
func (t *Theme) Key(s string) string { return t.Paint(Key, s) }

// Selected draws s in reverse video.
func (t *Theme) Selected(s string) string { return t.Paint(Selected, s) }

// Chart makes s cyan.
func (t *Theme) Chart(s string) string { return t.Paint(Chart, s) }

// GreyOut restyles a whole view as faint text, to show that it is out of date or out of use.
func (t *Theme) GreyOut(view string) string {
	lines := strings.Split(view, "\n")
	for i, s := range lines {
		lines[i] = t.Faint(StripStyles(s))
	}
	return strings.Join(lines, "\n")
}

// StripStyles removes the colour codes from s, which must contain no other escape codes.
func StripStyles(s string) string {
	var b strings.Builder
	for s != "" {
		text, rest, _ := strings.Cut(s, "\x1b")
		b.WriteString(text)
		_, s, _ = strings.Cut(rest, "m")
	}
	return b.String()
}
