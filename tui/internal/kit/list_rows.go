package kit

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"
	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// listRows holds the state of a paged table: its rows, selection and filter, and the rows
// marked for a bulk action.
type listRows[T any] struct {
	pager[T]
	table     widget.Table
	filter    filter
	edit      filterEdit[T]
	follows   bool           // see ListSpec.Follows
	marks     []*T           // in the order in which they were marked; loaded rows never change in place
	markIndex map[string]int // position in marks, by ID
	atEnd     endAction
	created   string // ID of a row to select once it is loaded
}

// applyPage adds a loaded page and asks for more rows if they are needed. If the relay
// rejects the filter, it restores the previous filter and reports the error.
func (l listRows[T]) applyPage(m pageMsg[T]) (listRows[T], Effect) {
	if m.generation == l.generation && !l.loaded && l.filter.appliedText() != "" && IsFilterError(m.err) {
		l.filter = l.filter.rejected()
		l, _ = l.restart()
		return l, Effect{Err: m.err, Reload: true}
	}
	var again bool
	l.pager, again = l.pager.applyPage(m)
	if l.follows && l.table.SelectedIndex() == 0 {
		l.table.Selected = "" // selects the row that is first now
	}
	rows := make([]widget.Row, len(l.rows))
	for i, id := range l.ids {
		rows[i].ID = id
		if l.created != "" && id == l.created {
			l.table.Selected, l.created = l.created, ""
		}
	}
	l.table = l.table.WithRows(rows)
	l.table.HasMore = l.next != "" || l.capped
	l = l.refreshMarks()
	if again {
		return l, Effect{Reload: true}
	}
	return l.reachEnd()
}

// endAction is what a list does once all of its rows are loaded.
type endAction int

const (
	noEndAction endAction = iota
	selectLast
	selectLastAgain // once the last rows have been reread
	markAll
	markRange // needs only the rows of the range
)

// isMarking reports whether rows are being read in order to mark them.
func (l listRows[T]) isMarking() bool { return l.atEnd == markAll || l.atEnd == markRange }

// loadToEnd loads the remaining rows and then performs the action.
func (l listRows[T]) loadToEnd(action endAction) (listRows[T], Effect) {
	l.pager, l.atEnd = l.requestAll(), action
	if action == markAll && !l.fresh.contains(span{0, len(l.rows)}) {
		l.pager = l.rereadAll()
		return l, Effect{Reload: true}
	}
	if l.needsMore() {
		return l, Effect{Reload: true}
	}
	return l.reachEnd()
}

// reachEnd performs l.atEnd, unless rows are still missing.
func (l listRows[T]) reachEnd() (_ listRows[T], effect Effect) {
	switch {
	case l.atEnd == noEndAction || !l.loaded || l.needsMore():
		return l, Effect{}
	case l.atEnd == markRange:
		return l.markFreshRange()
	case l.atEnd == markAll && !l.fresh.contains(span{0, len(l.rows)}):
		return l.loadToEnd(markAll)
	case l.atEnd == markAll:
		l = l.clearMarks().addMarks(0, len(l.rows))
	case len(l.rows) > 0:
		l.table.Selected = l.table.Rows[len(l.rows)-1].ID
	}
	if l.table.HasMore {
		effect.Err = fmt.Errorf("stopped at the limit of %s rows: filter with / to reach the rest", humanize.Comma(MaxRows))
	}
	switch {
	case l.atEnd == selectLast && l.order == nil && !l.isShort():
		// The list may have grown since its end was read. The refresh also finds the cursor of the last rows.
		l.pager, l.atEnd, effect.Reload = l.outdate(), selectLastAgain, true
	case l.atEnd != selectLastAgain || l.fresh.containsRow(len(l.rows)-1):
		l.atEnd = noEndAction
	}
	return l, effect
}

// restart discards the rows and loads the list from the beginning.
func (l listRows[T]) restart() (listRows[T], Effect) {
	l.pager, l.atEnd = l.pager.restart(), noEndAction
	l.table = l.table.WithRows(nil)
	l.table.Top, l.table.HasMore = 0, false
	return l, Effect{Reload: true}
}

// handleKey handles the keys common to all lists. page is the number of visible rows.
func (l listRows[T]) handleKey(msg tea.KeyMsg, page int) (next listRows[T], effect Effect, handled bool) {
	if l.filter.open {
		l, effect = l.editFilter(msg)
		return l, effect, true
	}
	if l.isMarking() { // an action must not apply to a part of what the operator marked
		return l, Effect{}, true
	}
	l.atEnd = noEndAction
	if key.Matches(msg, widget.KeyBottom) {
		l, effect = l.loadToEnd(selectLast)
		return l, effect, true
	}
	if key.Matches(msg, KeyFilter) {
		l.filter = l.filter.startEditing()
		return l, Effect{}, true
	}
	if l.table, handled = l.table.Move(msg, page); handled && l.table.WantsMore(msg) {
		var wanted bool
		if l.pager, wanted = l.pager.requestMore(); wanted {
			effect.Reload = true
		}
	}
	return l, effect, handled
}

// goBack does the first of these that applies: close the filter, stop a search, clear the
// marks, clear the filter. It reports whether any did.
func (l listRows[T]) goBack() (next listRows[T], closed bool) {
	if l.filter.open {
		return l.cancelEdit(), true
	}
	wasMarking := l.isMarking()
	l.atEnd = noEndAction
	if stopped, ok := l.stopSearch(); ok || wasMarking {
		l.pager = stopped
		return l, true
	}
	if len(l.marks) > 0 {
		return l.clearMarks(), true
	}
	if closed = l.filter.Text != ""; closed {
		l.filter = filter{}
		l, _ = l.restart()
	}
	return l, closed
}

func (l listRows[T]) selectedRow() (row T, ok bool) {
	if at := l.table.SelectedIndex(); at >= 0 {
		return l.rows[at], true
	}
	return row, false
}

// sampledRows is how many rows on each side of the selection decide the widths of the columns.
const sampledRows = PageSize

// formatted returns the table to draw. It formats only the rows near the selection.
func (l listRows[T]) formatted(e Env, row func(Env, T) widget.Row) widget.Table {
	t := l.table
	t.Theme, t.Rows = e.Theme, slices.Clone(t.Rows)
	at, reach := max(0, t.SelectedIndex()), max(sampledRows, e.Height)
	for i := max(0, at-reach); i < min(len(t.Rows), at+reach); i++ {
		id := t.Rows[i].ID
		t.Rows[i] = row(e, l.rows[i])
		t.Rows[i].ID, t.Rows[i].Marked = id, l.isMarked(id)
	}
	if e.Role != Interactive {
		t.Selected = noRow
	}
	return t
}

// noRow is an ID that no row has.
const noRow = "\x00"

// note describes the marks and any search in progress, or says how to clear the filter.
func (l listRows[T]) note() string {
	marked, filtered := "", ""
	if len(l.marks) > 0 {
		marked = humanize.Comma(int64(len(l.marks))) + " marked (A all, V range, esc none)"
	}
	if l.filter.label() != "" {
		filtered = "esc clears the filter"
	}
	if l.edit.incomplete {
		return "the filter is incomplete, so it does not apply yet"
	}
	progress := l.progressText()
	if progress == "" && l.isMarking() {
		progress = "reading the rows to mark (esc stops)"
	}
	return cmp.Or(Join(" · ", marked, progress), filtered)
}
