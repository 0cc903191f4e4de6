package tui

import (
	"slices"

	tea "github.com/charmbracelet/bubbletea"
)

// screenSpec registers a screen that the operator opens with ":name" or ":name ARG".
type screenSpec struct {
	name  string // lower case, one word
	arg   string // placeholder for the argument in the help, such as "ID"; may be empty
	about string // for the help, at most 36 characters
	// open builds the screen. arg may be empty and is untrusted.
	open func(p pane, arg string) screen
	// check rejects an argument that the screen cannot use. It may be nil.
	check func(arg string) error
}

// registeredScreens lists the screens that have no numbered tab.
func registeredScreens() []screenSpec {
	return slices.Concat(traceScreens(), approvalScreens(), quotaScreens(), accountScreens(), maintenanceScreens(), replicaScreens())
}

// jumpMsg asks the root to run ":name arg".
type jumpMsg struct{ name, arg string }

// jump opens a screen by name. From a registered screen, esc returns to the caller.
func jump(name, arg string) tea.Cmd { return func() tea.Msg { return jumpMsg{name, arg} } }
