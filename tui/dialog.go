package tui

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"
)

// dialog asks before something is done. It is pinned to what it was opened for:
// rows may move below it. The default is no. Nothing that cannot be undone is done
// by a single key: word is what must be typed for it.
type dialog struct {
	look   *look
	title  string
	lines  []string             // what will be done, to how many, with ids; cleaned by the dialog
	word   string               // to be typed in full, "" when y is enough
	reason bool                 // a reason is asked for, and must be given
	reads  string               // who reads the reason besides the relay log
	extra  []field              // further things to fill in
	check  func(d dialog) error // refuses what was filled in, or nil
	do     func(d dialog) tea.Cmd
	// what the operator typed
	typed, why string
	gone       bool // the relay is: a yes would do nothing
	at         int  // the line that takes the keys: the extra ones, the reason, the last question
	after      int  // runes after the cursor in that line
	note       string
	top        int // first visible line of the text
	// The pane sets the window size and the time before each key.
	w, h int
	now  time.Time
}

// field is one line to fill in. One that must be is refused while empty.
type field struct {
	label, value, hint string
	must               bool
}

// value is what was filled in for a label.
func (d dialog) value(label string) string {
	for _, f := range d.extra {
		if f.label == label {
			return strings.TrimSpace(f.value)
		}
	}
	return ""
}

// asks is how many lines are asked: the last one is the question itself.
func (d dialog) asks() int {
	n := len(d.extra) + 1
	if d.reason {
		n++
	}
	return n
}

// text is the line that takes the keys, nil when it is the question y or n.
func (d *dialog) text() *string {
	switch {
	case d.at < len(d.extra):
		return &d.extra[d.at].value
	case d.reason && d.at == len(d.extra):
		return &d.why
	case d.word != "":
		return &d.typed
	}
	return nil
}

// update takes a key. closed is true when the dialog is over, by yes or by no;
// cmd is what a yes does.
func (d dialog) update(msg tea.KeyMsg) (next dialog, cmd tea.Cmd, closed bool) {
	if next, cmd, closed = d.key(msg); next.at != d.at {
		next.after = 0
	}
	return next, cmd, closed
}

func (d dialog) key(msg tea.KeyMsg) (next dialog, cmd tea.Cmd, closed bool) {
	d.note = ""
	d.extra = slices.Clone(d.extra)
	last := d.at == d.asks()-1
	switch msg.Type {
	case tea.KeyEsc:
		return d, nil, true
	case tea.KeyPgUp, tea.KeyPgDown:
		text, _, height := d.layout(d.w, d.h)
		d.top, _ = scroll(d.top, msg, len(text), height)
		return d, nil, false
	case tea.KeyTab, tea.KeyDown:
		d.at = (d.at + 1) % d.asks()
		return d, nil, false
	case tea.KeyShiftTab, tea.KeyUp:
		d.at = (d.at + d.asks() - 1) % d.asks()
		return d, nil, false
	case tea.KeyEnter:
		if !last {
			d.at++
			return d, nil, false
		}
		if d.word == "" { // the default is no
			return d, nil, true
		}
		return d.yes()
	}
	if text := d.text(); text != nil {
		in := lineInput{*text, d.after}.edit(msg, maxTyped)
		*text, d.after = in.text, in.after
		return d, nil, false
	}
	if msg.Paste { // pasted text never confirms or cancels
		return d, nil, false
	}
	switch msg.String() {
	case "y":
		return d.yes()
	case "n", "q":
		return d, nil, true
	}
	return d, nil, false
}

// yes does it, when all is filled in and there is a relay to do it.
func (d dialog) yes() (dialog, tea.Cmd, bool) {
	if d.gone {
		d.note = "not connected, so nothing was changed; wait, or press esc"
		return d, nil, false
	}
	for i, f := range d.extra {
		if f.must && strings.TrimSpace(f.value) == "" {
			d.at, d.note = i, f.label+" is required"
			return d, nil, false
		}
	}
	if d.reason && strings.TrimSpace(d.why) == "" {
		d.at, d.note = len(d.extra), "enter a reason; it is recorded in the relay log"
		return d, nil, false
	}
	if d.typed != d.word {
		d.at, d.note = d.asks()-1, fmt.Sprintf("type %s to confirm, or press esc", d.word)
		return d, nil, false
	}
	if d.check != nil {
		if err := d.check(d); err != nil {
			d.at, d.note = 0, err.Error()
			return d, nil, false
		}
	}
	if d.do == nil {
		return d, nil, true
	}
	return d, d.do(d), true
}

// dialogWidth is how wide a dialog is where there is room.
const dialogWidth = 72

// view draws the dialog as a box within w columns and h lines.
func (d dialog) view(w, h int) string {
	w = min(w, dialogWidth)
	if w < 5 || h < 3 { // too small for a box
		return block([]string{cut(d.title, w)}, w, h)
	}
	text, form, height := d.layout(w, h)
	if len(text) > height && height > 0 {
		v := newViewport(text, d.top, 0, height)
		text = text[v.YOffset:][:v.Height:v.Height]
		text = append(text, d.look.warn(cut("… pgup/pgdown scrolls this text", w-4)))
	}
	title := cut(d.title, w-6)
	out := []string{"┌─ " + d.look.strong(title) + " " + strings.Repeat("─", max(0, w-5-width(title))) + "┐"}
	for _, l := range slices.Concat(text[:min(len(text), height)], form) {
		out = append(out, "│ "+l+strings.Repeat(" ", max(0, w-4-width(l)))+" │")
	}
	out = append(out, "└"+strings.Repeat("─", w-2)+"┘")
	return block(out, w, len(out))
}

// minDialogText is how many lines a long form leaves for the text above it.
const minDialogText = 2

// layout returns the dialog's text, the visible part of its form, and the height that
// is left for the text. Blank lines go first if the window is low.
func (d dialog) layout(w, h int) (text, form []string, height int) {
	w, h = min(w, dialogWidth)-4, h-2
	text = wrapLines(d.lines, w)
	form, focus := d.form(w)
	var note []string
	for _, l := range wrap(d.note, w, min(3, h-1)) {
		note = append(note, d.look.warn(l))
	}
	if len(text)+1+len(form)+len(note) <= h {
		text = append(text, "")
	} else {
		text = nonEmpty(text...)
	}
	n := min(len(form), max(1, h-len(note)-min(len(text), minDialogText)))
	form = slices.Concat(form[window(0, focus, len(form), n):][:n], note)
	return text, form, max(0, h-len(form))
}

// form returns the input lines and the confirmation, and the index of the focused line.
func (d dialog) form(w int) (lines []string, focus int) {
	ask := func(i int, label, value, hint string) {
		in := lineInput{text: value}
		if d.at == i {
			in.after, focus = d.after, len(lines)
		}
		s := in.view(label, w, d.at == i)
		if value == "" && hint != "" {
			s = cutDrawn(s+" "+d.look.faint(cut("("+hint+")", max(0, w-width(s)-1))), w)
		}
		if d.at == i {
			s = d.look.strong(s)
		}
		lines = append(lines, s)
	}
	for i, f := range d.extra {
		ask(i, f.label+": ", f.value, f.hint)
	}
	n := len(d.extra)
	if d.reason {
		ask(n, "reason: ", d.why, "for the relay log"+d.reads)
		n++
	}
	if d.word == "" {
		s := "Continue? y/N"
		if d.at == n {
			s, focus = d.look.strong("▸ "+s), len(lines)
		}
		return append(lines, cutDrawn(s, w)), focus
	}
	for _, l := range wrap("This cannot be undone. To confirm, type "+d.word, w, 4) {
		lines = append(lines, d.look.alarm(l))
	}
	ask(n, "confirm: ", d.typed, "")
	return lines, focus
}

// bindings returns the dialog's keys for the footer.
func (d dialog) bindings() []key.Binding {
	next := bind("next field", "enter")
	switch last := d.at == d.asks()-1; {
	case last && d.word == "":
		next = bind("confirm", "y")
	case last:
		next = bind("confirm", "enter")
	}
	return []key.Binding{next, bind("cancel", "esc")}
}
