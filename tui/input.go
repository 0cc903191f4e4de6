package tui

import (
	"strings"
	"unicode/utf8"

	"github.com/charmbracelet/bubbles/cursor"
	"github.com/charmbracelet/bubbles/textinput"
	tea "github.com/charmbracelet/bubbletea"
)

// maxFieldBytes is the size limit of a dialog field, in bytes.
const maxFieldBytes = 500

// lineInput is one line of editable text. Editing is done by bubbles' textinput, which
// changes its buffer in place; screens are values, so only its state is kept here.
type lineInput struct {
	text  string
	after int // runes after the cursor
}

// edit applies a key or a paste. The text stays within limit bytes, on one line, and
// free of control and invisible characters.
func (in lineInput) edit(msg tea.KeyMsg, limit int) lineInput {
	m := textinput.New()
	m.KeyMap.Paste.SetEnabled(false)             // runs xclip, pbpaste and similar programs
	m.KeyMap.DeleteWordForward.SetEnabled(false) // panics before the last character in bubbles 1.0.0
	m.Cursor.SetMode(cursor.CursorStatic)
	m.Focus()
	m.SetValue(in.text)
	m.SetCursor(utf8.RuneCountInString(in.text) - in.after)
	msg.Runes = printable(msg.Runes, limit-len(in.text))
	m, _ = m.Update(msg) // a static cursor needs no command
	text := m.Value()
	return lineInput{text: text, after: utf8.RuneCountInString(text) - m.Position()}
}

// printable returns up to limit bytes of the runes that are safe to display. Line
// breaks and tabs become spaces.
func printable(runes []rune, limit int) (safe []rune) {
	for _, r := range runes {
		if r == '\n' || r == '\r' || r == '\t' {
			r = ' '
		}
		c := string(r)
		if clean("a"+c) != "a"+c { // "a" gives a combining mark its base
			continue
		}
		if limit -= len(c); limit < 0 {
			break
		}
		safe = append(safe, r)
	}
	return safe
}

// view draws the label and the text in w cells, scrolled to the cursor. It replaces
// textinput's View, whose cursor is invisible without colour and whose widths differ
// from those of the rest of the screen.
func (in lineInput) view(label string, w int, focused bool) string {
	runes := []rune(in.text)
	at := max(0, len(runes)-in.after)
	before, after, bar := clean(string(runes[:at])), string(runes[at:]), ""
	if focused {
		bar = "▏"
	}
	free := w - width(label) - width(bar)
	before = tail(before, free-min(width(clean(after)), free/3))
	return cutDrawn(label+before+bar+cut(after, free-width(before)), w)
}

// maxFilterBytes is the longest filter that the admin API accepts, in bytes.
const maxFilterBytes = 200

// filter is the text that a list is filtered by. It is displayed while it applies.
type filter struct {
	lineInput
	open     bool   // it has the keyboard
	previous string // the text before it was opened
}

// appliedText returns the text that applies now. Edits apply only after enter.
func (f filter) appliedText() string {
	if f.open {
		return f.previous
	}
	return f.text
}

func newFilter(text string) filter { return filter{lineInput: lineInput{text: text}} }

// undoEdit returns the filter as it was before the last edit.
func (f filter) undoEdit() filter { return newFilter(f.previous) }

// emptyText returns the text for an empty list. That is none once the list has loaded,
// unless a filter applies.
func (f filter) emptyText(loaded bool, emptyText string) string {
	switch {
	case !loaded:
		return "loading …"
	case f.appliedText() != "":
		return "nothing found for " + f.appliedText()
	}
	return emptyText
}

func (f filter) startEditing() filter {
	f.open, f.previous, f.after = true, f.text, 0
	return f
}

// handleKey handles a key while the filter is open: enter applies the edit and esc discards
// it. changed reports whether the list must be reloaded.
func (f filter) handleKey(msg tea.KeyMsg) (next filter, changed bool) {
	switch msg.Type {
	case tea.KeyEnter:
		f.open, f.text = false, strings.TrimSpace(f.text)
		return f, f.text != f.previous
	case tea.KeyEsc:
		return f.undoEdit(), false
	}
	f.lineInput = f.edit(msg, maxFilterBytes)
	return f, false
}

// goBack closes an open filter or clears an applied one. It reports whether there was either.
func (f filter) goBack() (next filter, was bool) {
	if f.open {
		return f.undoEdit(), true
	}
	return filter{}, f.text != ""
}

// view returns the filter line, or "" if there is no filter.
func (f filter) view(l *look, w int) string {
	switch {
	case f.open:
		return l.key(f.lineInput.view("/ ", w, true))
	case f.text != "":
		return l.warn(cut("filter: "+f.text+"  (esc clears it)", w))
	}
	return ""
}
