package kit

import (
	"maps"
	"slices"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// handleMarkKey handles KeyMark, KeyMarkRange and KeyMarkAll.
func (l listRows[T]) handleMarkKey(msg tea.KeyMsg, page int) (listRows[T], Effect) {
	switch at := l.table.SelectedIndex(); {
	case key.Matches(msg, KeyMarkAll):
		return l.loadToEnd(markAll)
	case at < 0:
		return l, Effect{}
	case key.Matches(msg, KeyMarkRange):
		return l.markFreshRange()
	default:
		l, effect, _ := l.toggleMark(at).handleKey(tea.KeyMsg{Type: tea.KeyDown}, page)
		return l, effect
	}
}

func (l listRows[T]) toggleMark(at int) listRows[T] {
	removed, marked := l.markIndex[l.ids[at]]
	if !marked {
		return l.addMarks(at, at+1)
	}
	index := make(map[string]int, len(l.marks))
	for id, i := range l.markIndex {
		if i < removed {
			index[id] = i
		} else if i > removed {
			index[id] = i - 1
		}
	}
	l.marks, l.markIndex = slices.Concat(l.marks[:removed], l.marks[removed+1:]), index
	return l
}

// markFreshRange marks the selected range, after a refresh if any of it is stale.
func (l listRows[T]) markFreshRange() (listRows[T], Effect) {
	marked := l.selectedRange()
	if !l.fresh.contains(marked) {
		l.atEnd = markRange
		return l, Effect{Reload: true}
	}
	l.atEnd = noEndAction
	return l.addMarks(marked.first, marked.end), Effect{}
}

// selectedRange returns the rows from the one that was marked last, if it is listed, to the selected one.
func (l listRows[T]) selectedRange() span {
	at := l.table.SelectedIndex()
	if at < 0 {
		return span{}
	}
	from := slices.IndexFunc(l.table.Rows, func(r widget.Row) bool { return l.isMarked(r.ID) && l.markIndex[r.ID] == len(l.marks)-1 })
	if from < 0 {
		from = at
	}
	return span{min(from, at), max(from, at) + 1}
}

// addMarks marks the rows from position from up to, but without, end.
func (l listRows[T]) addMarks(from, end int) listRows[T] {
	index := make(map[string]int, len(l.marks)+end-from)
	maps.Copy(index, l.markIndex)
	l.marks, l.markIndex = slices.Clip(l.marks), index
	for i := from; i < end; i++ {
		if !l.isMarked(l.ids[i]) {
			index[l.ids[i]], l.marks = len(l.marks), append(l.marks, &l.rows[i])
		}
	}
	return l
}

func (l listRows[T]) clearMarks() listRows[T] {
	l.marks, l.markIndex = nil, nil
	return l
}

func (l listRows[T]) isMarked(id string) bool {
	_, marked := l.markIndex[id]
	return marked
}

// refreshMarks updates the marked rows, because actions depend on a row's current state.
func (l listRows[T]) refreshMarks() listRows[T] {
	l.marks = slices.Clone(l.marks)
	for i, r := range l.table.Rows {
		if at, marked := l.markIndex[r.ID]; marked {
			l.marks[at] = &l.rows[i]
		}
	}
	return l
}
