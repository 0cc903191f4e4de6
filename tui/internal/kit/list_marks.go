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
		return l.markRange(at), Effect{}
	default:
		l, effect, _ := l.toggleMark(at).handleKey(tea.KeyMsg{Type: tea.KeyDown}, page)
		return l, effect
	}
}

func (l listRows[T]) toggleMark(at int) listRows[T] {
	if i, marked := l.markIndex[l.table.Rows[at].ID]; marked {
		return l.clearMarks().addMarks(slices.Concat(l.marks[:i], l.marks[i+1:]))
	}
	return l.addMarks(l.rows[at : at+1])
}

// markRange marks from the row that was marked last, if it is listed, to row at.
func (l listRows[T]) markRange(at int) listRows[T] {
	from := slices.IndexFunc(l.table.Rows, func(r widget.Row) bool { return l.isMarked(r.ID) && l.markIndex[r.ID] == len(l.marks)-1 })
	if from < 0 {
		from = at
	}
	return l.addMarks(l.rows[min(from, at) : max(from, at)+1])
}

func (l listRows[T]) addMarks(rows []T) listRows[T] {
	index := map[string]int{}
	maps.Copy(index, l.markIndex)
	l.marks, l.markIndex = slices.Clip(l.marks), index
	for _, r := range rows {
		if id := l.id(r); !l.isMarked(id) {
			index[id], l.marks = len(l.marks), append(l.marks, r)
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
			l.marks[at] = l.rows[i]
		}
	}
	return l
}
