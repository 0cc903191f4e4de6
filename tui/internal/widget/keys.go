package widget

import (
	"cmp"
	"strings"

	"github.com/charmbracelet/bubbles/key"
)

// The keys that move the selection of a table or scroll a text.
var (
	KeyUp       = Bind("up", "k", "up")
	KeyDown     = Bind("down", "j", "down")
	KeyPageUp   = Bind("page up", "pgup", "ctrl+b")
	KeyPageDown = Bind("page down", "pgdown", "ctrl+f")
	KeyTop      = Bind("first", "g", "home")
	KeyBottom   = Bind("last", "G", "end")
)

// MovementKeys returns all of the keys that move or scroll.
func MovementKeys() []key.Binding {
	return []key.Binding{KeyUp, KeyDown, KeyPageUp, KeyPageDown, KeyTop, KeyBottom}
}

// Bind returns a binding for the keys, with a description for the help.
func Bind(description string, keys ...string) key.Binding {
	return key.NewBinding(key.WithKeys(keys...), key.WithHelp(formatKeys(keys), description))
}

// keyLabels holds the keys that the help shows as a word or an arrow.
var keyLabels = map[string]string{" ": "space", "ctrl+@": "ctrl+space", "up": "↑", "down": "↓"}

// formatKeys formats a binding's keys for the help. More than three are shown as a range.
func formatKeys(keys []string) string {
	if len(keys) > 3 {
		return keys[0] + "-" + keys[len(keys)-1]
	}
	var labels []string
	for _, k := range keys {
		labels = append(labels, cmp.Or(keyLabels[k], k))
	}
	return strings.Join(labels, "/")
}
