package widget

import "strings"

// Theme styles text. A nil Theme produces plain text, so colour must never be the only way
// to convey something. It uses the terminal's 16-colour palette and never queries the
// background colour.
type Theme struct{}

func (l *Theme) applyStyle(code, s string) string {
	if l == nil || s == "" {
		return s
	}
	return "\x1b[" + code + "m" + s + "\x1b[0m"
}

// Strong makes s bold.
func (l *Theme) Strong(s string) string { return l.applyStyle("1", s) }

// Faint makes s dim.
func (l *Theme) Faint(s string) string { return l.applyStyle("2", s) }

// Alarm makes s bold red.
func (l *Theme) Alarm(s string) string { return l.applyStyle("1;31", s) }

// Warn makes s yellow.
func (l *Theme) Warn(s string) string { return l.applyStyle("33", s) }

// Good makes s green.
func (l *Theme) Good(s string) string { return l.applyStyle("32", s) }

// Key makes s bold cyan.
func (l *Theme) Key(s string) string { return l.applyStyle("1;36", s) }

// Heading makes s bold and underlined.
func (l *Theme) Heading(s string) string { return l.applyStyle("1;4", s) }

// Selected draws s in reverse video.
func (l *Theme) Selected(s string) string { return l.applyStyle("7", s) }

// Chart makes s cyan.
func (l *Theme) Chart(s string) string { return l.applyStyle("36", s) }

// GreyOut restyles a whole view as faint text, to show that it is out of date.
func (l *Theme) GreyOut(view string) string {
	lines := strings.Split(view, "\n")
	for i, s := range lines {
		lines[i] = l.Faint(StripStyles(s))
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
