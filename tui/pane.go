package tui

import (
	"cmp"
	"strings"
	"time"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"
)

// pane is the state that all screens share: dependencies, time, size, and the open
// dialog or child screen.
type pane struct {
	env
	now      time.Time
	w, h     int
	gone     bool   // the relay is unreachable
	evidence bool   // the relay records evidence
	stale    string // why the relay's status may be out of date; set only for the overview
	dialog   *dialog
	open     screen // what was opened, and stands in the place of the screen
}

// hear takes what every screen is told.
func (p pane) hear(msg tea.Msg) pane {
	switch msg := msg.(type) {
	case tickMsg:
		p.now = time.Time(msg)
	case tea.WindowSizeMsg:
		p.w, p.h = msg.Width, msg.Height
	case readOnlyMsg:
		p.readOnly = bool(msg)
	case evidenceMsg:
		p.evidence = bool(msg)
	case goneMsg:
		p.gone = bool(msg)
		if p.dialog != nil {
			d := *p.dialog
			d.note = ""
			p.dialog = &d
		}
	}
	return p
}

// openChild shows s in place of the screen and loads it.
func (p pane) openChild(s screen) (pane, tea.Cmd) {
	p.open = s
	return p, reload
}

// pass gives a message to what is open.
func (p pane) pass(msg tea.Msg) (pane, tea.Cmd) {
	if p.open == nil {
		return p, nil
	}
	var cmd tea.Cmd
	p.open, cmd = p.open.update(msg)
	return p, cmd
}

// leave leaves what is open, or the dialog; was is false when neither is.
func (p pane) leave() (left pane, was bool) {
	switch {
	case p.open != nil:
		if p.open, was = p.open.back(); !was {
			p.open = nil
		}
		return p, true
	case p.dialog != nil:
		p.dialog = nil
		return p, true
	}
	return p, false
}

// typing reports whether keys are text for what is open, or for the dialog.
func (p pane) typing() bool {
	if p.open != nil {
		return p.open.typing()
	}
	return p.dialog != nil
}

// keysNow are the keys of what is open, or of the dialog; nil when neither is.
func (p pane) keysNow() []key.Binding {
	switch {
	case p.open != nil:
		return p.open.bindings()
	case p.dialog != nil:
		return p.dialog.bindings()
	}
	return nil
}

// titled is the title of a screen, with what is open in it.
func (p pane) titled(name string) string {
	if p.open != nil {
		name += " › " + p.open.title()
	}
	return name
}

// page is how many rows of a list with a line above it are surely shown.
func (p pane) page() int { return tableRows(p.h - 2) }

// ask opens a confirmation dialog unless the connection is read-only.
func (p pane) ask(d dialog) (pane, tea.Cmd) {
	if p.readOnly {
		return p, tell("read-only: changes are not allowed", nil)
	}
	d.look = p.look
	p.dialog = &d
	return p, nil
}

// answer gives a key to the dialog; done is true when it is over with a yes.
func (p pane) answer(msg tea.KeyMsg) (next pane, cmd tea.Cmd, done bool) {
	asked := *p.dialog
	asked.gone, asked.now, asked.w, asked.h = p.gone, p.now, p.w, p.h
	d, cmd, closed := asked.update(msg)
	p.dialog = &d
	if closed {
		p.dialog = nil
	}
	return p, cmd, closed && cmd != nil
}

// draw draws the dialog over what is below it.
func (p pane) draw(base string, w, h int) string {
	if p.dialog == nil {
		return base
	}
	return over(base, p.dialog.view(w, h), w, h)
}

// tell says something in the status line.
func tell(text string, err error) tea.Cmd {
	return func() tea.Msg { return doneMsg{result: result{text: text}, err: err} }
}

// fact is one line about something: a label and what there is to say.
type fact struct {
	label, text string
	alarm       bool
	rows        int // it takes at most, 0 means factRows
}

const (
	factLabel = 16 // cells of a label
	factRows  = 12
)

// facts draws labelled values in w columns, wrapping long ones.
func facts(l *look, list []fact, w int) (lines []string) {
	for _, f := range list {
		rows := wrap(f.text, max(1, w-factLabel), cmp.Or(f.rows, factRows))
		for i := 0; f.alarm && i < len(rows); i++ {
			rows[i] = l.alarm(rows[i])
		}
		lines = append(lines, hangingIndent(l.faint(fit(f.label, factLabel)), rows)...)
	}
	return lines
}

// hangingIndent puts label before the first row and aligns the other rows with it.
func hangingIndent(label string, rows []string) (lines []string) {
	if len(rows) == 0 {
		return []string{label}
	}
	for _, r := range rows {
		lines, label = append(lines, label+r), strings.Repeat(" ", width(label))
	}
	return lines
}

// when is a time, and how long ago that is.
func when(now, at time.Time) string {
	if at.IsZero() {
		return "never"
	}
	return stamp(at) + "  (" + ago(now, at) + ")"
}
