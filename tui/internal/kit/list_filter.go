package kit

import (
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// A filter applies while it is typed. Each change restarts the list, which drops the response to any
// earlier text. The app has one load in flight and one queued, so requests cannot pile up.

// savedRows is a list's rows and selection at one moment.
type savedRows[T any] struct {
	pager pager[T]
	table widget.Table
}

// filterEdit is the state of a list whose filter has been changed and is still open.
type filterEdit[T any] struct {
	original   *savedRows[T] // before the first change; nil until then
	shown      *savedRows[T] // drawn until the rows for the current text are loaded
	incomplete bool          // the current text is not a valid filter
}

// editFilter handles a key while the filter is open.
func (l listRows[T]) editFilter(msg tea.KeyMsg) (listRows[T], Effect) {
	before := l.filter.appliedText()
	l.filter = l.filter.handleKey(msg)
	if !l.filter.open {
		if l.edit = (filterEdit[T]{}); !l.loaded {
			return l.restart() // only a load that begins now reports an invalid filter
		}
		return l, Effect{}
	}
	if l.filter.appliedText() == before {
		return l, Effect{}
	}
	current := &savedRows[T]{l.pager, l.table}
	if l.edit.original == nil {
		l.edit = filterEdit[T]{original: current, shown: current}
	} else if l.loaded {
		l.edit.shown, l.edit.incomplete = current, false
	}
	return l.restart()
}

// withIncompleteFilter shows the original rows, because the text typed so far is not valid.
func (l listRows[T]) withIncompleteFilter() listRows[T] {
	l.edit.shown, l.edit.incomplete = l.edit.original, true
	return l
}

// cancelEdit closes the filter, and restores its earlier text, the rows and the selection.
func (l listRows[T]) cancelEdit() listRows[T] {
	if original := l.edit.original; original != nil {
		generation := l.generation + 1
		l.pager, l.table = original.pager, original.table
		l.generation = generation
	} else if l.filter.Text != l.filter.previous && !l.loaded { // the earlier text was rejected meanwhile
		l, _ = l.restart()
	}
	l.filter, l.edit = l.filter.undoEdit(), filterEdit[T]{}
	return l
}

// toDraw returns the list with the rows to display, so that it does not flicker while a filter is
// typed. No action can apply to those rows, because every key goes to the filter.
func (l listRows[T]) toDraw() listRows[T] {
	if l.loaded {
		l.edit.incomplete = false
	} else if l.edit.shown != nil && !l.lastLoadFailed {
		l.pager, l.table = l.edit.shown.pager, l.edit.shown.table
	}
	return l
}
