package tui

import (
	"errors"
	"fmt"
	"slices"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// list holds the state of a paged table: its rows, selection and filter, and the rows
// marked for a bulk action.
type list[T any] struct {
	pager[T]
	table  widget.Table
	filter filter
	marks  []T // in the order in which they were marked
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
	}
	l.table = l.table.WithRows(rows)
	l.table.HasMore = l.next != "" || l.capped
	l.marks = slices.Clone(l.marks)
	for i, marked := range l.marks { // actions depend on a row's current state
		id := l.id(marked)
		if at := slices.IndexFunc(rows, func(r widget.Row) bool { return r.ID == id }); at >= 0 {
			l.marks[i] = l.rows[at]
		}
	}
	if again {
		return l, reload
	}
	return l, nil
}

// isFilterError reports whether err could mean that the relay rejected the filter.
func isFilterError(err error) bool {
	return errors.Is(err, admin.ErrBadRequest) || errors.Is(err, admin.ErrNotFound)
}

// restart discards the rows and loads the list from the beginning.
func (l list[T]) restart() (list[T], tea.Cmd) {
	l.pager = l.pager.restart()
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
	if stopped, verb := l.stopSearch(); verb {
		l.pager = stopped
		return l, true
	}
	if len(l.marks) > 0 {
		l.marks = nil
		return l, true
	}
	if l.filter, closed = l.filter.goBack(); closed {
		l, _ = l.restart()
	}
	return l, closed
}

func (l list[T]) selectedRow() (T, bool) { return findByID(l.rows, l.table.Selected, l.id) }

// toggleMark marks or unmarks the selected row and selects the next one.
func (l list[T]) toggleMark() (list[T], tea.Cmd) {
	row, ok := l.selectedRow()
	if !ok {
		return l, nil
	}
	if at := slices.IndexFunc(l.marks, func(r T) bool { return l.id(r) == l.table.Selected }); at >= 0 {
		l.marks = slices.Delete(slices.Clone(l.marks), at, at+1)
	} else if len(l.marks) >= relay.MaxItems {
		return l, statusCmd("", fmt.Errorf("at most %d rows can be marked at once", relay.MaxItems))
	} else {
		l.marks = append(slices.Clip(l.marks), row)
	}
	if at := l.table.SelectedIndex(); at < len(l.table.Rows)-1 {
		l.table.Selected = l.table.Rows[at+1].ID
	}
	return l, nil
}

// markRows marks the rows with these IDs.
func (l list[T]) markRows(ids []string) list[T] {
	for _, r := range l.rows {
		if slices.Contains(ids, l.id(r)) {
			l.marks = append(slices.Clip(l.marks), r)
		}
	}
	return l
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
	caption = joinNonEmpty(" · ", countIfAny(int64(len(l.marks)), "marked"), l.progressText(), caption) // the caption is cut first
	head := l.table.Theme.Faint(widget.Truncate(caption, w))
	if f := l.filter.view(l.table.Theme, w); f != "" {
		head += "\n" + f
		h--
	}
	marked := make(map[string]bool, len(l.marks))
	for _, m := range l.marks {
		marked[l.id(m)] = true
	}
	t := l.table
	t.Rows = slices.Clone(t.Rows)
	at := max(0, t.SelectedIndex())
	for i := max(0, at-h); i < min(len(t.Rows), at+h); i++ {
		id := t.Rows[i].ID
		t.Rows[i] = row(l.rows[i])
		t.Rows[i].ID, t.Rows[i].Marked = id, marked[id]
	}
	if h < 2 {
		return widget.Block([]string{head}, w, h)
	}
	return head + "\n" + t.View(w, h-1, l.emptyText(l.filter.emptyText(true, emptyText)))
}
