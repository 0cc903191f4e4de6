package tui

import (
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
	return []screenSpec{
		{name: "ctx", arg: "[NAME]", about: "list the relays, or switch to one", open: newContexts},
		{name: "trace", arg: "ID|FILTER", about: "what happened to a message", open: newTraceOrSearch},
		{name: "rejections", arg: "TEXT", about: "rejected pushes by sender and target", open: newRejections},
		{name: "alerts", about: "alerts, and whether they arrived", open: newAlerts},
		{name: "pending", about: "approve or reject new hosts", open: newPending},
		{name: "invites", about: "create and revoke invites", open: newInvites},
		{name: "tokens", about: "create and revoke admin tokens", open: newTokens},
		{name: "quotas", arg: "[HOST]", about: "limits of hosts and accounts", open: newQuotas},
		{name: "stats", arg: "[1h|24h|30d]", about: "charts of traffic, depth and disk", open: newStats, check: checkStatsPeriod},
		{name: "accounts", about: "block and purge accounts", open: newAccounts},
		{name: "maintenance", about: "refuse new mail while queues drain", open: newMaintenance},
		{name: "replicas", about: "the processes that serve the store", open: newReplicas},
		{name: "conditions", about: "what is wrong, and what to do", open: newConditions},
	}
}

// jumpMsg asks the app to run ":name arg".
type jumpMsg struct{ name, arg string }

// jumpTo opens a screen by name. From a registered screen, esc returns to the caller.
func jumpTo(name, arg string) tea.Cmd { return func() tea.Msg { return jumpMsg{name, arg} } }
