// Package screens has the TUI's screens, one subject in each file. They are built from package
// kit, and take their workflows and wording from admin/workflow and admin/describe.
package screens

import (
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

// Entry registers a screen that the operator opens with ":name" or ":name ARG".
type Entry struct {
	Name  string // lower case, one word
	Arg   string // placeholder for the argument in the help, such as "ID"; may be empty
	About string // for the help, at most 36 characters
	// Open builds the screen. arg may be empty and is untrusted.
	Open func(arg string) kit.Screen
	// Check rejects an argument that the screen cannot use. It may be nil.
	Check func(arg string) error
}

// Usage returns the command that opens the screen.
func (e Entry) Usage() string { return strings.TrimSpace(":" + e.Name + " " + e.Arg) }

// Tabs returns the numbered tabs. The name of each on the command line is its title.
func Tabs() []kit.Screen {
	return []kit.Screen{newOverview(), newQueues(), newHosts(), newQuarantine(""), newBackups(), newJobs(), newLog()}
}

// TabCounts returns how many things wait for the operator on each tab that has any, by title.
func TabCounts(st admin.Status) map[string]int64 {
	quarantined := st.Totals.Held + st.Deliveries[store.DeliveryReview] + st.Deliveries[store.DeliveryFailed]
	if st.Evidence != nil {
		quarantined += st.Evidence.ByState[evidence.Poison]
	}
	return map[string]int64{"Hosts": int64(st.Pending), "Quarantine": quarantined}
}

// Others returns the screens that have no numbered tab.
func Others() []Entry {
	return []Entry{
		{Name: "trace", Arg: "ID|FILTER", About: "what happened to a message", Open: newTraceOrSearch},
		{Name: "rejections", Arg: "FILTER", About: "rejected pushes by sender and target", Open: newRejections},
		{Name: "alerts", About: "alerts, and whether they arrived", Open: newAlerts},
		{Name: "pending", About: "approve or reject new hosts", Open: newPending},
		{Name: "deny", About: "denials of hosts and client IDs", Open: newDenials},
		{Name: "senders", About: "whose mail each host accepts", Open: newSenderLists},
		{Name: "items", Arg: "FILTER", About: "queued items of all hosts", Open: newAllItems},
		{Name: "evidence", About: "events that cannot be projected", Open: newEvidence},
		{Name: "invites", About: "create and revoke invites", Open: newInvites},
		{Name: "tokens", About: "create and revoke admin tokens", Open: newTokens},
		{Name: "quotas", Arg: "[HOST]", About: "limits of hosts and accounts", Open: newQuotas},
		{Name: "stats", Arg: "[1h|24h|30d]", About: "charts of traffic, depth and disk", Open: newStats, Check: checkStatsPeriod},
		{Name: "accounts", About: "block and purge accounts", Open: newAccounts},
		{Name: "maintenance", About: "refuse new mail while queues drain", Open: newMaintenance},
		{Name: "config", About: "the settings, and where they are set", Open: newConfig},
		{Name: "move", About: "announce a new URL to the hosts", Open: newMove},
		{Name: "replicas", About: "the processes that serve the store", Open: newReplicas},
		{Name: "conditions", About: "what is wrong, and what to do", Open: newConditions},
	}
}
