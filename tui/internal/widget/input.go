package widget

import (
	"unicode/utf8"

	"github.com/charmbracelet/bubbles/cursor"
	"github.com/charmbracelet/bubbles/textinput"
	tea "github.com/charmbracelet/bubbletea"
)

// LineInput is one line of editable text. Editing is done by bubbles' textinput, which
// changes its buffer in place; screens are values, so only its state is kept here.
type LineInput struct {
	Text             string
	RunesAfterCursor int
}

// Edit applies a key or a paste. The text stays within limit bytes, on one line, and
// free of control and invisible characters.
func (in LineInput) Edit(msg tea.KeyMsg, limit int) LineInput {
	m := textinput.New()
	m.KeyMap.Paste.SetEnabled(false)             // would run xclip, pbpaste or a similar program
	m.KeyMap.DeleteWordForward.SetEnabled(false) // panics before the last character in bubbles 1.0.0
	m.Cursor.SetMode(cursor.CursorStatic)
	m.Focus()
	m.SetValue(in.Text)
	m.SetCursor(utf8.RuneCountInString(in.Text) - in.RunesAfterCursor)
	msg.Runes = keepPrintable(msg.Runes, limit-len(in.Text))
	m, _ = m.Update(msg) // a static cursor needs no command
	text := m.Value()
	return LineInput{Text: text, RunesAfterCursor: utf8.RuneCountInString(text) - m.Position()}
}

// keepPrintable returns up to limit bytes of the runes that are safe to display. Line
// breaks and tabs become spaces.
func keepPrintable(runes []rune, limit int) (safe []rune) {
	for _, r := range runes {
		if r == '\n' || r == '\r' || r == '\t' {
			r = ' '
		}
		c := string(r)
		if Sanitise("a"+c) != "a"+c { // "a" gives a combining mark its base
			continue
		}
		if limit -= len(c); limit < 0 {
			break
		}
		safe = append(safe, r)
	}
	return safe
}

// View draws the label and the text in w cells, scrolled to the cursor. It replaces
// textinput's View, whose cursor is invisible without colour and whose widths differ
// from those of the rest of the screen.
func (in LineInput) View(label string, w int, focused bool) string {
	runes := []rune(in.Text)
	at := max(0, len(runes)-in.RunesAfterCursor)
	before, after, bar := Sanitise(string(runes[:at])), string(runes[at:]), ""
	if focused {
		bar = "▏"
	}
	free := w - Width(label) - Width(bar)
	before = truncateLeft(before, free-min(Width(Sanitise(after)), free/3))
	return TruncateStyled(label+before+bar+Truncate(after, free-Width(before)), w)
}
