package tui

import (
	"github.com/charmbracelet/bubbles/key"

	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// keys holds the key bindings, apart from widget.MovementKeys. The footer, the help and
// the docs are generated from them.
var keys = struct {
	// All screens.
	ForceQuit, Quit, Back, Help, Command, Next, Prev, Screen, Refresh, Pause key.Binding
	// Lists and text views.
	Open, Filter, Sort, Reverse, Copy, Mark, MarkAll, MarkRange key.Binding
	// Queues, items and quarantine.
	Hold, Release, Discard, Dismiss, Senders, Trace key.Binding
	// The senders of a queue.
	BlockAndHold, BlockAndDiscard key.Binding
	// Alerts.
	Delivered, Resend, Alerts, Test key.Binding
	// Enrolments.
	Revoke, RevokeStolen, Block, Unblock, Denials, Deny, State, Forget, NotSeen key.Binding
	// Backups and drills.
	Backup, Verify, Drill, Restore, Receipt key.Binding
	// Jobs and the log.
	RunNow, Op key.Binding
}{
	ForceQuit: widget.Bind("quit immediately", "ctrl+c"),
	Quit:      widget.Bind("back, or quit", "q"),
	Back:      widget.Bind("back", "esc"),
	Help:      widget.Bind("help", "?"),
	Command:   widget.Bind("go to or search", ":"),
	Next:      widget.Bind("next tab", "tab"),
	Prev:      widget.Bind("previous tab", "shift+tab"),
	Screen:    widget.Bind("go to a tab", "1", "2", "3", "4", "5", "6", "7"),
	Refresh:   widget.Bind("refresh now", "r"),
	Pause:     widget.Bind("pause or resume", "p"),

	Open:    widget.Bind("open", "enter"),
	Filter:  widget.Bind("filter", "/"),
	Sort:    widget.Bind("sort", "s"),
	Reverse: widget.Bind("reverse order", "S"),
	Copy:    widget.Bind("copy", "y"),
	Mark:    widget.Bind("mark", " "),

	MarkAll:   widget.Bind("mark all", "A", "ctrl+a"),
	MarkRange: widget.Bind("mark a range", "V", "ctrl+@"),

	Hold:    widget.Bind("hold", "h"),
	Release: widget.Bind("release", "l"),
	Discard: widget.Bind("discard", "x"),
	Dismiss: widget.Bind("dismiss", "d"),
	Trace:   widget.Bind("trace", "t"),
	Senders: widget.Bind("by sender", "o"),

	BlockAndHold:    widget.Bind("block+hold", "B"),
	BlockAndDiscard: widget.Bind("block+discard", "X"),

	Delivered: widget.Bind("mark delivered", "a"),
	Resend:    widget.Bind("resend", "s"),
	Alerts:    widget.Bind("all alerts", "e"),
	Test:      widget.Bind("test a channel", "t"),

	Revoke:       widget.Bind("revoke", "x"),
	RevokeStolen: widget.Bind("revoke as stolen", "X"),
	Block:        widget.Bind("block", "b"),
	Unblock:      widget.Bind("unblock", "u"),
	Denials:      widget.Bind("deny list", "d"),
	Deny:         widget.Bind("add", "a"),
	State:        widget.Bind("state", "o"),
	Forget:       widget.Bind("forget", "f"),
	NotSeen:      widget.Bind("not seen for", "n"),

	Backup:  widget.Bind("back up now", "b"),
	Verify:  widget.Bind("verify", "v"),
	Drill:   widget.Bind("drill", "d"),
	Restore: widget.Bind("how to restore", "t"),
	Receipt: widget.Bind("last drill", "l"),

	RunNow: key.NewBinding(key.WithKeys("n", "x"), key.WithHelp("n", "run now")), // x is kept for compatibility
	Op:     widget.Bind("kind", "o"),
}

// globalKeys returns the keys that work on every screen.
func globalKeys() []key.Binding {
	return []key.Binding{keys.Command, keys.Screen, keys.Next, keys.Prev, keys.Refresh, keys.Pause, keys.Help, keys.Back, keys.Quit, keys.ForceQuit}
}

// disableIfReadOnly disables a key that writes when the connection is read-only.
func (p pane) disableIfReadOnly(b key.Binding) key.Binding {
	b.SetEnabled(!p.readOnly)
	return b
}

func (p pane) disableAllIfReadOnly(list ...key.Binding) []key.Binding {
	for i, b := range list {
		list[i] = p.disableIfReadOnly(b)
	}
	return list
}
