package kit

import (
	"cmp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/charmbracelet/bubbles/key"

	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// The maximum widths of a dialog, and of one with a summary.
const dialogWidth, summaryWidth = 72, 80

func (d Dialog) width(e Env) int {
	if d.Summary != nil {
		return min(e.Width, summaryWidth)
	}
	return min(e.Width, dialogWidth)
}

func (d Dialog) hasSummary() bool { return d.Summary != nil && d.Plan == nil }

// textLines draws the text above the form, which has w cells and h lines unless it is scrolled.
func (d Dialog) textLines(e Env, w, h int) []string {
	e.Width = w
	switch {
	case d.hasSummary() && d.showsDetails:
		return e.DrawDetails(d.Summary())
	case d.hasSummary():
		return e.DrawSummary(d.Summary(), max(1, h))
	}
	text := widget.WrapLines(d.Lines, w)
	if d.Task != nil && d.Plan != nil {
		text = slices.Concat([]string{widget.Truncate("Making the plan. Nothing is changed yet.", w), e.Theme.Chart(widget.Truncate(d.Task.Progress(), w))}, text)
	}
	return text
}

// View draws the dialog as a box that fits the window.
func (d Dialog) View(e Env) string {
	w, h := d.width(e), e.Height
	if w < 5 || h < 3 { // too small for a box
		return widget.Block([]string{widget.Truncate(d.Title, w)}, w, h)
	}
	text, form, height := d.layout(e)
	if len(text) > height && height > 1 {
		text, _ = widget.Visible(text, d.top, height-1)
		text = append(text, e.Theme.Warn(widget.Truncate("… pgup/pgdown scrolls this text", w-widget.PanelCells)))
	}
	const noteCells = 15 // the border and the words around the name
	box := widget.Panel{Theme: e.Theme, Heavy: true, Tone: widget.Key, Title: d.Title, Note: "on relay " + widget.Shorten(e.RelayLabel, nil, w-noteCells)}
	if d.ConfirmWord != "" {
		box.Tone = widget.Alarm
	}
	lines := slices.Concat(text[:min(len(text), height)], form)
	return strings.Join(box.Draw(box.Padded(lines), w, len(lines)+widget.PanelLines), "\n")
}

// minDialogText is how many lines a long form leaves for the text above it.
const minDialogText = 2

// layout returns the dialog's text, the visible part of its form, and the height that is
// left for the text. In a short window, blank lines are dropped first.
func (d Dialog) layout(e Env) (text, form []string, height int) {
	w, h := d.width(e)-4, e.Height-2
	form, focus := d.formLines(e, w)
	note := Map(widget.Wrap(d.warning, w, min(3, h-1)), e.Theme.Warn)
	text = d.textLines(e, w, h-len(form)-len(note))
	if len(text)+1+len(form)+len(note) <= h {
		text = append(text, "")
	} else {
		text = NonEmpty(text...)
	}
	n := min(len(form), max(1, h-len(note)-min(len(text), minDialogText)))
	form = slices.Concat(form[widget.KeepVisible(0, focus, len(form), n):][:n], note)
	return text, form, max(0, h-len(form))
}

// fieldsFirst replaces the request to confirm while the cursor is in a field, so that the
// operator does not type the confirmation there.
const fieldsFirst = "Press enter after each field, then confirm."

// formLines returns the input lines and the confirmation, and the index of the focused line.
func (d Dialog) formLines(e Env, w int) (lines []string, focus int) {
	ask := func(i int, label, value, hint string) {
		in := widget.LineInput{Text: value}
		if d.focus == i {
			in.RunesAfterCursor, focus = d.runesAfterCursor, len(lines)
		}
		s := in.View(label, w, d.focus == i)
		if value == "" && hint != "" {
			s = widget.TruncateStyled(s+" "+e.Theme.Faint(widget.Truncate("("+hint+")", max(0, w-widget.Width(s)-1))), w)
		}
		if d.focus == i {
			s = e.Theme.Strong(s)
		}
		lines = append(lines, s)
	}
	prompts := d.prompts()
	for i, f := range prompts {
		hint := f.Hint
		if f.Default != "" {
			hint = Join("; ", "default "+f.Default, hint)
		}
		if f.Secret {
			f.Value = strings.Repeat("•", utf8.RuneCountInString(f.Value))
		}
		ask(i, f.Label+": ", f.Value, hint)
	}
	n := len(prompts)
	if d.ConfirmWord == "" {
		s := fieldsFirst
		if d.focus == n {
			s, focus = e.Theme.Strong("▸ Continue? y/N"), len(lines)
		}
		return append(lines, widget.TruncateStyled(s, w)), focus
	}
	request := fieldsFirst
	if d.focus == n {
		request = "To confirm, type " + d.ConfirmWord
	}
	lines = append(lines, Map(widget.Wrap(cmp.Or(d.Caution, "This cannot be undone.")+" "+request, w, 4), e.Theme.Alarm)...)
	ask(n, "confirm: ", d.typedWord, "")
	return lines, focus
}

// Keys returns the dialog's keys for the footer.
func (d Dialog) Keys() []key.Binding {
	next := widget.Bind("next field", "enter")
	last := d.focus == len(d.prompts())
	switch {
	case last && d.ConfirmWord == "":
		next = widget.Bind("confirm", "y")
	case last:
		next = widget.Bind("confirm", "enter")
	}
	keys := []key.Binding{next, widget.Bind("cancel", "esc")}
	if last && d.Reason.Label != "" {
		keys = append(keys, widget.Bind(d.Reason.Label, "up"))
	}
	if d.hasSummary() {
		keys = append(keys, KeyDetails)
	}
	return keys
}
