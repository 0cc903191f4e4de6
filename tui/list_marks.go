package tui

import (
	"maps"
	"slices"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// handleMarkKey handles keys.Mark, keys.MarkRange and keys.MarkAll.
func (l list[T]) handleMarkKey(msg tea.KeyMsg, page int) (list[T], tea.Cmd) {
	switch at := l.table.SelectedIndex(); {
	case key.Matches(msg, keys.MarkAll):
		return l.loadToEnd(markAll)
	case at < 0:
		return l, nil
	case key.Matches(msg, keys.MarkRange):
		return l.markRange(at), nil
	default:
		l, cmd, _ := l.toggleMark(at).handleKey(tea.KeyMsg{Type: tea.KeyDown}, page)
		return l, cmd
	}
}

func (l list[T]) toggleMark(at int) list[T] {
	if i, marked := l.markIndex[l.table.Rows[at].ID]; marked {
		return l.clearMarks().addMarks(slices.Concat(l.marks[:i], l.marks[i+1:]))
	}
	return l.addMarks(l.rows[at : at+1])
}

// markRange marks from the row that was marked last, if it is listed, to row at.
func (l list[T]) markRange(at int) list[T] {
	from := slices.IndexFunc(l.table.Rows, func(r widget.Row) bool { return l.isMarked(r.ID) && l.markIndex[r.ID] == len(l.marks)-1 })
	if from < 0 {
		from = at
	}
	return l.addMarks(l.rows[min(from, at) : max(from, at)+1])
}

// markRows marks the rows with these IDs.
func (l list[T]) markRows(ids []string) list[T] {
	ids = slices.Sorted(slices.Values(ids))
	return l.addMarks(slices.DeleteFunc(slices.Clone(l.rows), func(r T) bool {
		_, found := slices.BinarySearch(ids, l.id(r))
		return !found
	}))
}

func (l list[T]) addMarks(rows []T) list[T] {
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

func (l list[T]) clearMarks() list[T] {
	l.marks, l.markIndex = nil, nil
	return l
}

func (l list[T]) isMarked(id string) bool {
	_, marked := l.markIndex[id]
	return marked
}

// refreshMarks updates the marked rows, because actions depend on a row's current state.
func (l list[T]) refreshMarks() list[T] {
	l.marks = slices.Clone(l.marks)
	for i, r := range l.table.Rows {
		if at, marked := l.markIndex[r.ID]; marked {
			l.marks[at] = l.rows[i]
		}
	}
	return l
}
