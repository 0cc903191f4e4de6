package tui

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// dialog asks the operator to confirm an action. It keeps the rows that it was opened for,
// even if the list behind it changes. The default is to cancel. An irreversible action must
// set confirmWord, so that a single key cannot trigger it.
type dialog struct {
	theme          *widget.Theme
	relayName      string
	title          string
	lines          []string             // description of the action; the dialog sanitises it
	confirmWord    string               // must be typed in full; if empty, y confirms
	needsReason    bool                 // adds a required reason field
	reasonOptional bool                 // that field may stay empty
	reasonHint     string               // appended to the hint "for the relay log"
	defaultReason  string               // used if the reason is left empty
	fields         []formField          // additional inputs
	validate       func(d dialog) error // checks the inputs; may be nil
	onConfirm      func(d dialog) tea.Cmd
	// moreLines, if set, fetches facts to add to lines once the dialog is open. The
	// pointer identifies the dialog in the response.
	moreLines *func(context.Context) ([]string, error)
	// awaitsPlan puts those facts first, and refuses to confirm until they have arrived.
	awaitsPlan bool
	// The operator's input.
	typedWord, reasonText string
	disconnected          bool // confirming is refused while the relay is unreachable
	focus                 int  // index of the focused prompt: fields, then reason, then confirmation
	runesAfterCursor      int  // cursor position in the focused prompt
	warning               string
	top                   int // first visible line of the text
	// The pane sets the window size and the time before each key.
	w, h int
	now  time.Time
}

// formField is a one-line input in a dialog.
type formField struct {
	label, value, hint string
	required           bool
}

// fieldValue returns the trimmed value of the field with this label.
func (d dialog) fieldValue(label string) string {
	for _, f := range d.fields {
		if f.label == label {
			return strings.TrimSpace(f.value)
		}
	}
	return ""
}

func (d dialog) reason() string { return cmp.Or(strings.TrimSpace(d.reasonText), d.defaultReason) }

// promptCount returns the number of prompts, including the final confirmation.
func (d dialog) promptCount() int {
	n := len(d.fields) + 1
	if d.needsReason {
		n++
	}
	return n
}

// focusedText returns the text of the focused prompt, or nil for the y/n prompt.
func (d *dialog) focusedText() *string {
	switch {
	case d.focus < len(d.fields):
		return &d.fields[d.focus].value
	case d.needsReason && d.focus == len(d.fields):
		return &d.reasonText
	case d.confirmWord != "":
		return &d.typedWord
	}
	return nil
}

// update handles a key. closed reports whether the dialog was confirmed or cancelled. If it
// was confirmed, cmd performs the action.
func (d dialog) update(msg tea.KeyMsg) (next dialog, cmd tea.Cmd, closed bool) {
	if next, cmd, closed = d.handleKey(msg); next.focus != d.focus {
		next.runesAfterCursor = 0
	}
	return next, cmd, closed
}

func (d dialog) handleKey(msg tea.KeyMsg) (next dialog, cmd tea.Cmd, closed bool) {
	d.warning = ""
	d.fields = slices.Clone(d.fields)
	last := d.focus == d.promptCount()-1
	switch msg.Type {
	case tea.KeyEsc:
		return d, nil, true
	case tea.KeyPgUp, tea.KeyPgDown:
		text, _, height := d.layout(d.w, d.h)
		d.top, _ = widget.Scroll(d.top, msg, len(text), height)
		return d, nil, false
	case tea.KeyTab, tea.KeyDown:
		d.focus = (d.focus + 1) % d.promptCount()
		return d, nil, false
	case tea.KeyShiftTab, tea.KeyUp:
		d.focus = (d.focus + d.promptCount() - 1) % d.promptCount()
		return d, nil, false
	case tea.KeyEnter:
		if !last {
			d.focus++
			return d, nil, false
		}
		if d.confirmWord == "" { // enter at the y/n prompt cancels
			return d, nil, true
		}
		return d.confirm()
	}
	if text := d.focusedText(); text != nil {
		in := widget.LineInput{Text: *text, RunesAfterCursor: d.runesAfterCursor}.Edit(msg, maxFieldBytes)
		*text, d.runesAfterCursor = in.Text, in.RunesAfterCursor
		return d, nil, false
	}
	if msg.Paste { // pasted text never confirms or cancels
		return d, nil, false
	}
	switch msg.String() {
	case "y":
		return d.confirm()
	case "n", "q":
		return d, nil, true
	}
	return d, nil, false
}

// confirm runs the action if the relay is connected and the inputs are valid. Otherwise it
// sets a warning and leaves the dialog open.
func (d dialog) confirm() (dialog, tea.Cmd, bool) {
	if d.disconnected {
		d.warning = "not connected, so nothing was changed; wait, or press esc"
		return d, nil, false
	}
	if d.awaitsPlan {
		d.warning = "there is no plan yet, so nothing was changed; wait, or press esc"
		return d, nil, false
	}
	for i, f := range d.fields {
		if f.required && strings.TrimSpace(f.value) == "" {
			d.focus, d.warning = i, f.label+" is required"
			return d, nil, false
		}
	}
	if d.needsReason && !d.reasonOptional && d.reason() == "" {
		d.focus, d.warning = len(d.fields), "enter a reason; it is recorded in the relay log"
		return d, nil, false
	}
	if d.typedWord != d.confirmWord {
		d.focus, d.warning = d.promptCount()-1, fmt.Sprintf("type %s to confirm, or press esc", d.confirmWord)
		return d, nil, false
	}
	if d.validate != nil {
		if err := d.validate(d); err != nil {
			d.focus, d.warning = 0, err.Error()
			return d, nil, false
		}
	}
	return d, d.onConfirm(d), true
}

// dialogWidth is the maximum width of a dialog.
const dialogWidth = 72

// view draws the dialog as a box within w columns and h lines.
func (d dialog) view(w, h int) string {
	w = min(w, dialogWidth)
	if w < 5 || h < 3 { // too small for a box
		return widget.Block([]string{widget.Truncate(d.title, w)}, w, h)
	}
	text, form, height := d.layout(w, h)
	if len(text) > height && height > 0 {
		v := widget.NewViewport(text, d.top, 0, height)
		text = text[v.YOffset:][:v.Height:v.Height]
		text = append(text, d.theme.Warn(widget.Truncate("… pgup/pgdown scrolls this text", w-4)))
	}
	out := []string{d.borderLine("┌", d.title, "┐", w)}
	for _, l := range slices.Concat(text[:min(len(text), height)], form) {
		out = append(out, "│ "+l+strings.Repeat(" ", max(0, w-4-widget.Width(l)))+" │")
	}
	out = append(out, d.borderLine("└", "on relay "+widget.Shorten(d.relayName, nil, w-15), "┘", w))
	return widget.Block(out, w, len(out))
}

// borderLine draws the top or bottom of the box, with text in it.
func (d dialog) borderLine(left, text, right string, w int) string {
	text = widget.Truncate(text, w-6)
	return left + "─ " + d.theme.Strong(text) + " " + strings.Repeat("─", max(0, w-5-widget.Width(text))) + right
}

// minDialogText is how many lines a long form leaves for the text above it.
const minDialogText = 2

// layout returns the dialog's text, the visible part of its form, and the height that is
// left for the text. In a short window, blank lines are dropped first.
func (d dialog) layout(w, h int) (text, form []string, height int) {
	w, h = min(w, dialogWidth)-4, h-2
	text = widget.WrapLines(d.lines, w)
	form, focus := d.formLines(w)
	var note []string
	for _, l := range widget.Wrap(d.warning, w, min(3, h-1)) {
		note = append(note, d.theme.Warn(l))
	}
	if len(text)+1+len(form)+len(note) <= h {
		text = append(text, "")
	} else {
		text = nonEmpty(text...)
	}
	n := min(len(form), max(1, h-len(note)-min(len(text), minDialogText)))
	form = slices.Concat(form[widget.KeepVisible(0, focus, len(form), n):][:n], note)
	return text, form, max(0, h-len(form))
}

// formLines returns the input lines and the confirmation, and the index of the focused line.
func (d dialog) formLines(w int) (lines []string, focus int) {
	ask := func(i int, label, value, hint string) {
		in := widget.LineInput{Text: value}
		if d.focus == i {
			in.RunesAfterCursor, focus = d.runesAfterCursor, len(lines)
		}
		s := in.View(label, w, d.focus == i)
		if value == "" && hint != "" {
			s = widget.TruncateStyled(s+" "+d.theme.Faint(widget.Truncate("("+hint+")", max(0, w-widget.Width(s)-1))), w)
		}
		if d.focus == i {
			s = d.theme.Strong(s)
		}
		lines = append(lines, s)
	}
	for i, f := range d.fields {
		ask(i, f.label+": ", f.value, f.hint)
	}
	n := len(d.fields)
	if d.needsReason {
		hint := "for the relay log" + d.reasonHint
		if d.defaultReason != "" {
			hint = fmt.Sprintf("default %q; %s", d.defaultReason, hint)
		} else if d.reasonOptional {
			hint = "optional; " + hint
		}
		ask(n, "reason: ", d.reasonText, hint)
		n++
	}
	if d.confirmWord == "" {
		s := "Continue? y/N"
		if d.focus == n {
			s, focus = d.theme.Strong("▸ "+s), len(lines)
		}
		return append(lines, widget.TruncateStyled(s, w)), focus
	}
	for _, l := range widget.Wrap("This cannot be undone. To confirm, type "+d.confirmWord, w, 4) {
		lines = append(lines, d.theme.Alarm(l))
	}
	ask(n, "confirm: ", d.typedWord, "")
	return lines, focus
}

// keyBindings returns the dialog's keys for the footer.
func (d dialog) keyBindings() []key.Binding {
	next := widget.Bind("next field", "enter")
	switch last := d.focus == d.promptCount()-1; {
	case last && d.confirmWord == "":
		next = widget.Bind("confirm", "y")
	case last:
		next = widget.Bind("confirm", "enter")
	}
	return []key.Binding{next, widget.Bind("cancel", "esc")}
}

// maxFieldBytes is the size limit of a dialog field, in bytes.
const maxFieldBytes = 500
