package kit

import (
	"strings"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// MaxFilterBytes is the longest filter that the admin API accepts, in bytes.
const MaxFilterBytes = 200

// filter is the text that a list is filtered by. It is displayed while it applies.
type filter struct {
	widget.LineInput
	open     bool   // the filter is being edited
	previous string // the text before editing began
}

// appliedText returns the text that applies now. Edits apply as they are typed.
func (f filter) appliedText() string { return strings.TrimSpace(f.Text) }

func newFilter(text string) filter { return filter{LineInput: widget.LineInput{Text: text}} }

// undoEdit returns the filter as it was before the last edit.
func (f filter) undoEdit() filter { return newFilter(f.previous) }

// rejected returns the filter without the text that applies now. An open one stays open, or the
// rest of what the operator types would run as commands.
func (f filter) rejected() filter {
	if !f.open {
		return f.undoEdit()
	}
	f.previous = ""
	return f
}

// emptyText returns the message for an empty list. It returns fallback if no filter applies.
func (f filter) emptyText(fallback string) string {
	if f.appliedText() != "" {
		return "nothing found for " + f.appliedText()
	}
	return fallback
}

func (f filter) startEditing() filter {
	f.open, f.previous, f.RunesAfterCursor = true, f.Text, 0
	return f
}

// handleKey handles a key while the filter is open. enter closes it.
func (f filter) handleKey(msg tea.KeyMsg) filter {
	if msg.Type == tea.KeyEnter {
		f.open, f.Text = false, f.appliedText()
	} else {
		f.LineInput = f.Edit(msg, MaxFilterBytes)
	}
	return f
}

// inputLine returns the line on which the filter is edited, or "" if it is not open.
func (f filter) inputLine(t *widget.Theme, w int) string {
	if !f.open {
		return ""
	}
	return t.Key(f.LineInput.View("/ ", w, true))
}

// label returns the filter for the list's title, or "" if there is none or it is being edited.
func (f filter) label() string {
	if f.open || f.Text == "" {
		return ""
	}
	return "filter: " + f.Text
}
