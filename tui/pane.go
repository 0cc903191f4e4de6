package tui

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// pane is the state that all screens share: dependencies, time, size, and the open
// dialog or child screen.
type pane struct {
	env
	relayState
	now         time.Time
	w, h        int
	staleReason string // why the relay's status may be out of date; set only for the overview
	dialog      *dialog
	child       screen // an opened screen that is displayed instead of this one
}

// applyCommonMsg handles the messages that are broadcast to every screen.
func (p pane) applyCommonMsg(msg tea.Msg) pane {
	switch msg := msg.(type) {
	case tickMsg:
		p.now = time.Time(msg)
	case tea.WindowSizeMsg:
		p.w, p.h = msg.Width, msg.Height
	case dialogLinesMsg:
		if p.dialog != nil && p.dialog.moreLines == msg.source {
			d := *p.dialog
			p.dialog = &d
			switch {
			case !d.awaitsPlan:
				d.lines = slices.Concat(d.lines, msg.value)
			case msg.err != nil: // the app displays the error
				p.dialog = nil
			default:
				d.lines, d.awaitsPlan, d.warning = slices.Concat(msg.value, d.lines), false, ""
			}
		}
	case relayState:
		connectionChanged := p.disconnected != msg.disconnected
		p.relayState = msg
		if p.dialog != nil && connectionChanged {
			d := *p.dialog
			d.warning = ""
			p.dialog = &d
		}
	}
	return p
}

// openChild shows s in place of the screen and loads it.
func (p pane) openChild(s screen) (pane, tea.Cmd) {
	p.child = s
	return p, reload
}

// updateChild forwards msg to the child screen, if there is one.
func (p pane) updateChild(msg tea.Msg) (pane, tea.Cmd) {
	if p.child == nil {
		return p, nil
	}
	var cmd tea.Cmd
	p.child, cmd = p.child.update(msg)
	return p, cmd
}

// closeChildOrDialog closes the innermost open part and reports whether there was one.
func (p pane) closeChildOrDialog() (left pane, closed bool) {
	switch {
	case p.child != nil:
		if p.child, closed = p.child.goBack(); !closed {
			p.child = nil
		}
		return p, true
	case p.dialog != nil:
		p.dialog = nil
		return p, true
	}
	return p, false
}

// isTyping reports whether a dialog, or an input in the child screen, is capturing keys.
func (p pane) isTyping() bool {
	if p.child != nil {
		return p.child.isTyping()
	}
	return p.dialog != nil
}

// modalKeys returns the keys of the child screen, the dialog or the filter, or nil if
// none of them is open.
func (p pane) modalKeys(f filter) []key.Binding {
	switch {
	case p.child != nil:
		return p.child.keyBindings()
	case p.dialog != nil:
		return p.dialog.keyBindings()
	case f.open:
		return []key.Binding{widget.Bind("apply", "enter"), widget.Bind("cancel", "esc")}
	}
	return nil
}

// titleWithChild appends the child screen's title, if any, to name.
func (p pane) titleWithChild(name string) string {
	if p.child != nil {
		name += " › " + p.child.title()
	}
	return name
}

// pageRows returns the number of table rows that fit below a caption and a filter line.
func (p pane) pageRows() int { return widget.PageRows(p.h - 2) }

// openDialog opens a confirmation dialog unless the connection is read-only.
func (p pane) openDialog(d dialog) (pane, tea.Cmd) {
	if p.readOnly {
		return p, statusCmd("read-only: changes are not allowed", nil)
	}
	d.theme, d.relayName = p.theme, p.relayName
	p.dialog = &d
	if d.moreLines == nil {
		return p, nil
	}
	return p, request(*d.moreLines, func(lines []string, err error) tea.Msg {
		return dialogLinesMsg{response[[]string]{lines, err}, d.moreLines}
	})
}

// dialogLinesMsg is the result of dialog.moreLines.
type dialogLinesMsg struct {
	response[[]string]
	source *func(context.Context) ([]string, error)
}

// updateDialog forwards a key to the dialog. done reports whether the operator confirmed it.
func (p pane) updateDialog(msg tea.KeyMsg) (next pane, cmd tea.Cmd, done bool) {
	current := *p.dialog
	current.disconnected, current.now, current.w, current.h = p.disconnected, p.now, p.w, p.h
	d, cmd, closed := current.update(msg)
	p.dialog = &d
	if closed {
		p.dialog = nil
	}
	return p, countWrite(cmd), closed && cmd != nil
}

// overlayDialog draws the open dialog, if any, over base.
func (p pane) overlayDialog(base string, w, h int) string {
	if p.dialog == nil {
		return base
	}
	return widget.Overlay(base, p.dialog.view(w, h), w, h)
}

// statusCmd returns a command that displays text or err in the status line.
func statusCmd(text string, err error) tea.Cmd {
	return func() tea.Msg { return doneMsg{result: result{text: text}, err: err, isHint: true} }
}

// detailRow is a labelled value on a detail screen.
type detailRow struct {
	label, text string
	alarm       bool
	maxLines    int // 0 means maxDetailLines
}

const (
	detailLabelWidth = 16 // in terminal cells
	maxDetailLines   = 12
)

// drawDetailRows draws labelled values in w columns, wrapping long ones.
func drawDetailRows(t *widget.Theme, list []detailRow, w int) (lines []string) {
	for _, f := range list {
		rows := widget.Wrap(f.text, max(1, w-detailLabelWidth), cmp.Or(f.maxLines, maxDetailLines))
		for i := 0; f.alarm && i < len(rows); i++ {
			rows[i] = t.Alarm(rows[i])
		}
		lines = append(lines, widget.HangingIndent(t.Faint(widget.Fit(f.label, detailLabelWidth)), rows)...)
	}
	return lines
}
