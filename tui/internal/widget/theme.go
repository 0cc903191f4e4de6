package widget

import "strings"

// Theme styles text. A nil Theme produces plain text, so colour must never be the only way
// to convey something. It uses the terminal's 16-colour palette and never queries the
// background colour.
type Theme struct{}

func (t *Theme) applyStyle(code, s string) string {
	if t == nil || s == "" {
		return s
	}
	return "\x1b[" + code + "m" + s + "\x1b[0m"
}

// Strong makes s bold.
func (t *Theme) Strong(s string) string { return t.applyStyle("1", s) }

// Faint makes s dim.
func (t *Theme) Faint(s string) string { return t.applyStyle("2", s) }

// Alarm makes s bold red.
func (t *Theme) Alarm(s string) string { return t.applyStyle("1;31", s) }

// Warn makes s yellow.
func (t *Theme) Warn(s string) string { return t.applyStyle("33", s) }

// Good makes s green.
func (t *Theme) Good(s string) string { return t.applyStyle("32", s) }

// Key makes s bold cyan.
func (t *Theme) Key(s string) string { return t.applyStyle("1;36", s) }

// Heading makes s bold and underlined.
func (t *Theme) Heading(s string) string { return t.applyStyle("1;4", s) }

// Selected draws s in reverse video.
func (t *Theme) Selected(s string) string { return t.applyStyle("7", s) }

// Chart makes s cyan.
func (t *Theme) Chart(s string) string { return t.applyStyle("36", s) }

// GreyOut restyles a whole view as faint text, to show that it is out of date.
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
