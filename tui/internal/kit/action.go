package kit

import (
	"fmt"
	"slices"
	"strings"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/relay/util/display"
)

// Action is a key of a list or a detail view, which the footer and the help are derived from.
// Set either Dialog or Run. Several actions may share a key: the first that applies is used.
type Action[T any] struct {
	Key     key.Binding    // made with widget.Bind
	NoRow   bool           // needs no row, like "create"; it still gets the selected one, if any
	Many    bool           // applies to all marked rows, and enables marking
	Rare    bool           // comes last in the footer
	Applies func(T) bool   // nil means every row
	WhyNot  func(T) string // explains why it does not apply; nil or "" lists the keys that do

	Dialog func(e Env, rows []T) Dialog // confirms a write; not offered on a read-only connection
	Run    func(e Env, row T) Effect    // changes nothing
}

// Copy returns the action that copies a row's text to the clipboard.
func Copy[T any](text func(T) string) Action[T] {
	return Action[T]{Key: KeyCopy, Rare: true, Run: func(_ Env, v T) Effect { return Effect{Copy: text(v)} }}
}

// Lift converts the actions of a U to those of a row that may hold one.
func Lift[T, U any](get func(T) (U, bool), actions ...Action[U]) (lifted []Action[T]) {
	for _, a := range actions {
		b := Action[T]{Key: a.Key, NoRow: a.NoRow, Many: a.Many, Rare: a.Rare}
		b.Applies = func(row T) bool {
			v, ok := get(row)
			return ok && a.appliesTo(v)
		}
		b.WhyNot = func(row T) string {
			if v, ok := get(row); ok && a.WhyNot != nil {
				return a.WhyNot(v)
			}
			return ""
		}
		if a.Dialog != nil {
			b.Dialog = func(e Env, rows []T) Dialog {
				return a.Dialog(e, Map(rows, func(row T) U { v, _ := get(row); return v }))
			}
		} else {
			b.Run = func(e Env, row T) Effect {
				v, _ := get(row)
				return a.Run(e, v)
			}
		}
		lifted = append(lifted, b)
	}
	return lifted
}

// Map returns the result of convert for each element of list.
func Map[T, U any](list []T, convert func(T) U) (converted []U) {
	for _, v := range list {
		converted = append(converted, convert(v))
	}
	return converted
}

func (a Action[T]) appliesTo(row T) bool { return a.Applies == nil || a.Applies(row) }

// choice holds the rows that a key may act on.
type choice[T any] struct {
	selected []*T // at most one
	marked   []*T
}

// candidates returns the rows that the operator has chosen for an action.
func (c choice[T]) candidates(a Action[T]) []*T {
	if a.Many && len(c.marked) > 0 {
		return c.marked
	}
	return c.selected
}

func (c choice[T]) allows(a Action[T]) bool {
	return a.NoRow || slices.ContainsFunc(c.candidates(a), func(row *T) bool { return a.appliesTo(*row) })
}

// keys returns the keys of the usual or of the rare actions. Those that do not apply are disabled.
func (c choice[T]) keys(e Env, actions []Action[T], rare bool) (list []key.Binding) {
	for _, a := range actions {
		isForbidden := e.ReadOnly && a.Dialog != nil
		if a.Rare == rare && !isForbidden {
			a.Key.SetEnabled(c.allows(a))
			list = append(list, a.Key)
		}
	}
	return list
}

// run returns the effect of the first action with this key that applies, or a hint if none does.
func (c choice[T]) run(e Env, msg tea.KeyMsg, actions []Action[T]) Effect {
	bound := slices.DeleteFunc(slices.Clone(actions), func(a Action[T]) bool { return !key.Matches(msg, a.Key) })
	if len(bound) == 0 {
		return Effect{}
	}
	at := slices.IndexFunc(bound, c.allows)
	a := bound[max(0, at)]
	switch {
	case a.Dialog != nil && e.ReadOnly:
		return Effect{Hint: "read-only: changes are not allowed"}
	case at < 0:
		return Effect{Hint: c.whyNot(bound, actions)}
	case a.Dialog == nil:
		var row T
		if len(c.selected) > 0 {
			row = *c.selected[0]
		}
		return a.Run(e, row)
	}
	var rows []T
	for _, row := range c.candidates(a) {
		if a.appliesTo(*row) {
			rows = append(rows, *row)
		}
	}
	d := a.Dialog(e, rows)
	if n := len(c.candidates(a)) - len(rows); n > 0 && a.Many {
		d.Lines = append(d.Lines, "Skipped: "+display.Plural(n, "marked row")+" to which this does not apply.")
	}
	return Effect{Dialog: &d}
}

// whyNot explains why none of the actions that are bound to a key applies.
func (c choice[T]) whyNot(bound, all []Action[T]) string {
	rows, name := c.candidates(bound[0]), bound[0].Key.Help().Desc
	switch {
	case len(rows) == 0:
		return ""
	case len(rows) > 1:
		return name + " applies to none of the marked rows"
	}
	for _, a := range bound {
		if a.WhyNot != nil && a.WhyNot(*rows[0]) != "" {
			return a.WhyNot(*rows[0])
		}
	}
	var others []string
	for _, a := range all {
		if a.Dialog != nil && !a.NoRow && a.appliesTo(*rows[0]) {
			others = append(others, fmt.Sprintf("%s (%s)", a.Key.Help().Desc, a.Key.Help().Key))
		}
	}
	return Join("; you can ", name+" does not apply here", strings.Join(others, ", "))
}
