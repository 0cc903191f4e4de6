package tui

import (
	"errors"
	"fmt"
	"slices"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// list holds the state of a paged table: its rows, selection and filter, and the rows
// marked for a bulk action.
type list[T any] struct {
	pager[T]
	table     widget.Table
	filter    filter
	marks     []T            // in the order in which they were marked
	markIndex map[string]int // position in marks, by ID
	atEnd     endAction
	created   string // ID of a row to select once it is loaded
}

// applyPage adds a loaded page and returns a command if more rows are needed. If the relay
// rejects the filter, it restores the previous filter and reports the error.
func (l list[T]) applyPage(m pageMsg[T]) (list[T], tea.Cmd) {
	if m.generation == l.generation && !l.loaded && l.filter.Text != "" && isFilterError(m.err) {
		l.filter = l.filter.undoEdit()
		l, _ = l.restart()
		return l, statusCmd("", m.err)
	}
	var again bool
	l.pager, again = l.pager.applyPage(m)
	rows := make([]widget.Row, len(l.rows))
	for i, r := range l.rows {
		rows[i].ID = l.id(r)
		if l.created != "" && rows[i].ID == l.created {
			l.table.Selected, l.created = l.created, ""
		}
	}
	l.table = l.table.WithRows(rows)
	l.table.HasMore = l.next != "" || l.capped
	l = l.refreshMarks()
	if again {
		return l, reload
	}
	return l.reachEnd()
}

// endAction is what a list does once all of its rows are loaded.
type endAction int

const (
	noEndAction endAction = iota
	selectLast
	markAll
)

// loadToEnd loads the remaining rows and then performs the action.
func (l list[T]) loadToEnd(action endAction) (list[T], tea.Cmd) {
	l.pager, l.atEnd = l.requestAll(), action
	if l.needsMore() {
		return l, reload
	}
	return l.reachEnd()
}

// reachEnd performs l.atEnd, unless rows are still missing.
func (l list[T]) reachEnd() (_ list[T], cmd tea.Cmd) {
	switch {
	case l.atEnd == noEndAction || !l.loaded || l.needsMore():
		return l, nil
	case l.atEnd == markAll:
		l = l.clearMarks().addMarks(l.rows)
	case len(l.rows) > 0:
		l.table.Selected = l.table.Rows[len(l.rows)-1].ID
	}
	if l.table.HasMore {
		cmd = statusCmd("", fmt.Errorf("stopped at the limit of %s: filter with / to reach the rest", countOf(maxRows, "row")))
	}
	l.atEnd = noEndAction
	return l, cmd
}

// isFilterError reports whether err could mean that the relay rejected the filter.
func isFilterError(err error) bool {
	return errors.Is(err, admin.ErrBadRequest) || errors.Is(err, admin.ErrNotFound)
}

// restart discards the rows and loads the list from the beginning.
func (l list[T]) restart() (list[T], tea.Cmd) {
	l.pager, l.atEnd = l.pager.restart(), noEndAction
	l.table = l.table.WithRows(nil)
	l.table.Top, l.table.HasMore = 0, false
	return l, reload
}

// handleKey handles the keys common to all lists. page is the number of visible rows.
func (l list[T]) handleKey(msg tea.KeyMsg, page int) (next list[T], cmd tea.Cmd, handled bool) {
	if l.filter.open {
		var changed bool
		if l.filter, changed = l.filter.handleKey(msg); changed {
			l, cmd = l.restart()
		}
		return l, cmd, true
	}
	if l.atEnd == markAll { // an action must not apply to a part of what the operator marked
		return l, nil, true
	}
	l.atEnd = noEndAction
	if key.Matches(msg, widget.KeyBottom) {
		l, cmd = l.loadToEnd(selectLast)
		return l, cmd, true
	}
	if key.Matches(msg, keys.Filter) {
		l.filter = l.filter.startEditing()
		return l, nil, true
	}
	if l.table, handled = l.table.Move(msg, page); handled && l.table.WantsMore(msg) {
		var wanted bool
		if l.pager, wanted = l.pager.requestMore(); wanted {
			cmd = reload
		}
	}
	return l, cmd, handled
}

// goBack does the first of these that applies: close the filter, stop a search, clear the
// marks, clear the filter. It reports whether any did.
func (l list[T]) goBack() (next list[T], closed bool) {
	if l.filter.open {
		l.filter, _ = l.filter.goBack()
		return l, true
	}
	l.atEnd = noEndAction
	if stopped, ok := l.stopSearch(); ok {
		l.pager = stopped
		return l, true
	}
	if len(l.marks) > 0 {
		return l.clearMarks(), true
	}
	if l.filter, closed = l.filter.goBack(); closed {
		l, _ = l.restart()
	}
	return l, closed
}

func (l list[T]) selectedRow() (row T, ok bool) {
	if at := l.table.SelectedIndex(); at >= 0 {
		return l.rows[at], true
	}
	return row, false
}

// chosenRows returns the marked rows, or the selected row if none are marked.
func (l list[T]) chosenRows() []T {
	if len(l.marks) > 0 {
		return l.marks
	}
	if row, ok := l.selectedRow(); ok {
		return []T{row}
	}
	return nil
}

// view draws the caption and the table. It formats only the rows that could be visible.
func (l list[T]) view(w, h int, caption, emptyText string, row func(T) widget.Row) string {
	if h < 1 || w < 1 {
		return widget.Block(nil, w, h)
	}
	caption = joinNonEmpty(" · ", countIfAny(int64(len(l.marks)), "marked (A all, V range, esc none)"), l.progressText(), caption) // the caption is cut first
	head := l.table.Theme.Faint(widget.Truncate(caption, w))
	if f := l.filter.view(l.table.Theme, w); f != "" {
		head += "\n" + f
		h--
	}
	t := l.table
	t.Rows = slices.Clone(t.Rows)
	at := max(0, t.SelectedIndex())
	for i := max(0, at-h); i < min(len(t.Rows), at+h); i++ {
		id := t.Rows[i].ID
		t.Rows[i] = row(l.rows[i])
		t.Rows[i].ID, t.Rows[i].Marked = id, l.isMarked(id)
	}
	if h < 2 {
		return widget.Block([]string{head}, w, h)
	}
	return head + "\n" + t.View(w, h-1, l.emptyText(l.filter.emptyText(true, emptyText)))
}
