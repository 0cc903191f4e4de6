package tui

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
)

// rowAction is a key of a listScreen or detailScreen. Set either dialog or run.
type rowAction[T any] struct {
	key     key.Binding  // made with widget.Bind; the app reserves q, r, p, ?, : and the digits
	noRow   bool         // needs no row, like "create"; rows is then nil
	many    bool         // applies to all marked rows, and enables marking with space
	applies func(T) bool // nil means every row
	// dialog confirms a write. It is not offered on a read-only connection.
	dialog func(p pane, rows []T) dialog
	// run performs a read-only action, such as jumpTo or copyText.
	run func(row T) tea.Cmd
}

// targetRows returns the rows that the action applies to, and whether it can run.
func (a rowAction[T]) targetRows(selected, marked []T) (rows []T, ok bool) {
	if a.noRow {
		return nil, true
	}
	rows = selected
	if a.many && len(marked) > 0 {
		rows = marked
	}
	rows = slices.DeleteFunc(slices.Clone(rows), func(v T) bool { return a.applies != nil && !a.applies(v) })
	return rows, len(rows) > 0
}

// actionBindings returns the keys of the actions that can run now.
func actionBindings[T any](p pane, actions []rowAction[T], selected, marked []T) (list []key.Binding) {
	for _, a := range actions {
		if p.readOnly && a.dialog != nil {
			continue
		}
		if _, ok := a.targetRows(selected, marked); ok {
			list = append(list, a.key)
		}
	}
	return list
}

// runAction starts the first action that is bound to the key and can run now. It
// reports whether there was one.
func runAction[T any](p pane, msg tea.KeyMsg, actions []rowAction[T], selected, marked []T) (_ pane, cmd tea.Cmd, handled bool) {
	for _, a := range actions {
		rows, ok := a.targetRows(selected, marked)
		if !ok || !key.Matches(msg, a.key) {
			continue
		}
		switch {
		case a.dialog != nil:
			p, cmd = p.openDialog(a.dialog(p, rows))
		case a.noRow:
			cmd = a.run(*new(T))
		default:
			cmd = a.run(rows[0])
		}
		return p, cmd, true
	}
	return p, nil, false
}

// copyAction copies a row's text to the clipboard.
func copyAction[T any](text func(T) string) rowAction[T] {
	return rowAction[T]{key: keys.Copy, run: func(v T) tea.Cmd { return copyText(text(v)) }}
}

// traceAction opens the trace of a row's message.
func traceAction[T any](id func(T) string) rowAction[T] {
	return rowAction[T]{key: keys.Trace, run: func(v T) tea.Cmd { return jumpTo("trace", id(v)) }}
}

// result is the outcome of a write.
type result struct {
	text string // one line for the status bar
	// With lines or a value, the result fills the window until the operator closes it.
	lines     []string
	value     string   // displayed unbroken where it fits, and copied with "y": an invite token
	created   string   // ID of a new row, which the list selects
	remaining []string // IDs of the rows that the write did not get to; the list marks them
}

// writeTimeout limits a write. Writes that work in batches take longer than reads. Tests raise it.
var writeTimeout = time.Minute

// submitWrite returns a dialog's onConfirm function. write runs in the background with the operator
// and the reason in a; the screen is reloaded afterwards.
func (e env) submitWrite(write func(ctx context.Context, a admin.Action, g dialog) (result, error)) func(dialog) tea.Cmd {
	return e.submitLongWrite(writeTimeout, write)
}

func (e env) submitLongWrite(timeout time.Duration, write func(context.Context, admin.Action, dialog) (result, error)) func(dialog) tea.Cmd {
	return func(g dialog) tea.Cmd {
		return func() tea.Msg {
			ctx, stop := context.WithTimeout(context.Background(), timeout)
			defer stop()
			r, err := write(ctx, admin.Action{Actor: e.actor, Reason: g.reason()}, g)
			if errors.Is(err, context.DeadlineExceeded) {
				err = errors.New("the request timed out and may have been applied; check before you retry")
			}
			return doneMsg{result: r, err: err}
		}
	}
}

// withProgress adds to the error of a batch how many rows the earlier batches changed.
func withProgress(err error, done, total int) error {
	if err == nil || done == 0 {
		return err
	}
	return fmt.Errorf("stopped after at least %d of %d: %v", done, total, err) // not wrapped: an unsent batch would read as "nothing was changed"
}
