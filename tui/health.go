package tui

import (
	"slices"
	"strings"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
)

// slowResponse is how long a request may take before the last status counts as stale.
const slowResponse = 3 * time.Second

// staleReason says why the last status may no longer be true, or returns "" if it is
// current. Nothing may report the relay as healthy unless it returns "".
func (m app) staleReason() string {
	slow := func(since time.Time) bool { return m.now.Sub(since) >= slowResponse }
	switch err := m.tabs[m.current].err; {
	case m.relay.disconnected:
		return "disconnected"
	case m.statusRequestErr != nil, err != nil && !isFilterError(err):
		return "request failed"
	case m.statusInFlight && slow(m.statusRequestedAt), slices.ContainsFunc(m.tabs, func(t tab) bool { return t.loading && slow(t.requestedAt) }):
		return "no response"
	case !m.hasStatus:
		return "connecting"
	case m.paused:
		return "paused"
	}
	return ""
}

// statusBadges returns the relay's state for the header, most important first.
func (m app) statusBadges() (list []string) {
	switch why := m.staleReason(); {
	case why == "connecting":
		list = append(list, m.theme.Faint(why))
	case why != "" && why != "paused":
		list = append(list, m.theme.Alarm(strings.ToUpper(why)))
	case len(m.status.Problems) > 0:
		list = append(list, m.theme.Alarm(strings.ToUpper(countOf(len(m.status.Problems), "alarm"))))
	case why == "":
		list = append(list, m.theme.Good("healthy"))
	}
	if m.status.Maintenance != nil {
		list = append(list, m.theme.Warn("MAINTENANCE"))
	}
	if m.relay.readOnly {
		list = append(list, m.theme.Warn("read-only"))
	}
	if m.paused {
		list = append(list, m.theme.Warn("PAUSED"))
	}
	return list
}

// recordStatus records the relay's status and notifies the screens of changes that affect them.
func (m app) recordStatus(s admin.Status) (app, tea.Cmd) {
	before := m.relay
	m.status, m.hasStatus, m.statusRequestErr = s, true, nil
	m.relay.readOnly, m.relay.hasEvidence = m.options.ReadOnly || s.ReadOnly, s.Evidence != nil
	if m.relay == before {
		return m, nil
	}
	return m.broadcast(m.relay)
}
