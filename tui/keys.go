package tui

import (
	"cmp"
	"strings"

	"github.com/charmbracelet/bubbles/key"
)

// keys is every key that does something. Footer, help and docs are made of it.
var keys = struct {
	// everywhere
	ForceQuit, Quit, Back, Help, Command, Next, Prev, Screen, Refresh, Pause key.Binding
	// in lists and texts
	Up, Down, PageUp, PageDown, Top, Bottom, Open, Filter, Sort, Reverse, Copy, Mark key.Binding
	// queues, items and quarantine
	Hold, Release, Discard, Dismiss, Senders, Trace key.Binding
	// alerts
	Delivered, Resend, Alerts, Test key.Binding
	// enrolments
	Revoke, Block, Unblock, Denials, Deny, State, Forget, NotSeen key.Binding
	// backups and drills
	Backup, Verify, Drill, Restore, Receipt key.Binding
	// jobs and log
	RunNow, Op key.Binding
}{
	ForceQuit: bind("quit immediately", "ctrl+c"),
	Quit:      bind("back, or quit", "q"),
	Back:      bind("back", "esc"),
	Help:      bind("help", "?"),
	Command:   bind("go to or search", ":"),
	Next:      bind("next tab", "tab"),
	Prev:      bind("previous tab", "shift+tab"),
	Screen:    bind("go to a tab", "1", "2", "3", "4", "5", "6", "7"),
	Refresh:   bind("refresh now", "r"),
	Pause:     bind("pause or resume", "p"),

	Up:       bind("up", "k", "up"),
	Down:     bind("down", "j", "down"),
	PageUp:   bind("page up", "pgup", "ctrl+b"),
	PageDown: bind("page down", "pgdown", "ctrl+f"),
	Top:      bind("first", "g", "home"),
	Bottom:   bind("last", "G", "end"),
	Open:     bind("open", "enter"),
	Filter:   bind("filter", "/"),
	Sort:     bind("sort", "s"),
	Reverse:  bind("reverse order", "S"),
	Copy:     bind("copy", "y"),
	Mark:     bind("mark", " "),

	Hold:    bind("hold", "h"),
	Release: bind("release", "l"),
	Discard: bind("discard", "x"),
	Dismiss: bind("dismiss", "d"),
	Trace:   bind("trace", "t"),
	Senders: bind("by sender", "o"),

	Delivered: bind("mark delivered", "a"),
	Resend:    bind("resend", "s"),
	Alerts:    bind("all alerts", "e"),
	Test:      bind("test a channel", "t"),

	Revoke:  bind("revoke", "x"),
	Block:   bind("block", "b"),
	Unblock: bind("unblock", "u"),
	Denials: bind("deny list", "d"),
	Deny:    bind("add", "a"),
	State:   bind("state", "o"),
	Forget:  bind("forget", "f"),
	NotSeen: bind("not seen for", "n"),

	Backup:  bind("back up now", "b"),
	Verify:  bind("verify", "v"),
	Drill:   bind("drill", "d"),
	Restore: bind("how to restore", "t"),
	Receipt: bind("last drill", "l"),

	RunNow: key.NewBinding(key.WithKeys("n", "x"), key.WithHelp("n", "run now")), // x is the released key
	Op:     bind("kind", "o"),
}

func bind(does string, on ...string) key.Binding {
	return key.NewBinding(key.WithKeys(on...), key.WithHelp(shown(on), does))
}

// keyLabels holds the keys that the help shows as a word or an arrow.
var keyLabels = map[string]string{" ": "space", "up": "↑", "down": "↓"}

// shown formats a binding's keys for the help. More than three are shown as a range.
func shown(on []string) string {
	if len(on) > 3 {
		return on[0] + "-" + on[len(on)-1]
	}
	var labels []string
	for _, k := range on {
		labels = append(labels, cmp.Or(keyLabels[k], k))
	}
	return strings.Join(labels, "/")
}

// moving are the keys of every list.
func moving() []key.Binding {
	return []key.Binding{keys.Up, keys.Down, keys.PageUp, keys.PageDown, keys.Top, keys.Bottom}
}

// globalKeys are the keys of the frame.
func globalKeys() []key.Binding {
	return []key.Binding{keys.Command, keys.Screen, keys.Next, keys.Prev, keys.Refresh, keys.Pause, keys.Help, keys.Back, keys.Quit, keys.ForceQuit}
}

// disableIfReadOnly disables a key that writes when the connection is read-only.
func (d env) disableIfReadOnly(b key.Binding) key.Binding {
	b.SetEnabled(!d.readOnly)
	return b
}

func (d env) disableAllIfReadOnly(list ...key.Binding) []key.Binding {
	for i, b := range list {
		list[i] = d.disableIfReadOnly(b)
	}
	return list
}
