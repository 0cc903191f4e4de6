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

// staleness says why the last status may no longer be true, or returns "" if it is
// current. Nothing may report the relay as healthy unless it returns "".
func (m app) staleness() string {
	slow := func(since time.Time) bool { return m.now.Sub(since) >= slowResponse }
	switch err := m.tabs[m.shown].err; {
	case !m.gone.IsZero():
		return "disconnected"
	case m.statusErr != nil, err != nil && !refusesFilter(err):
		return "request failed"
	case m.asking && slow(m.askedAt), slices.ContainsFunc(m.tabs, func(t tab) bool { return t.flying && slow(t.asked) }):
		return "no response"
	case !m.knows:
		return "connecting"
	case m.paused:
		return "paused"
	}
	return ""
}

// badges returns the relay's state for the header, most important first.
func (m app) badges() (list []string) {
	switch why := m.staleness(); {
	case why == "connecting":
		list = append(list, m.look.faint(why))
	case why != "" && why != "paused":
		list = append(list, m.look.alarm(strings.ToUpper(why)))
	case len(m.status.Problems) > 0:
		list = append(list, m.look.alarm(strings.ToUpper(counted(len(m.status.Problems), "alarm"))))
	case why == "":
		list = append(list, m.look.good("healthy"))
	}
	if m.status.Maintenance != nil {
		list = append(list, m.look.warn("MAINTENANCE"))
	}
	if m.readOnly {
		list = append(list, m.look.warn("read-only"))
	}
	if m.paused {
		list = append(list, m.look.warn("PAUSED"))
	}
	return list
}

// know records the relay's status and notifies the screens of changes that affect them.
func (m app) know(s admin.Status) (app, tea.Cmd) {
	had, has := m.status.Evidence != nil, s.Evidence != nil
	m.status, m.knows, m.statusErr = s, true, nil
	if readOnly := m.o.ReadOnly || s.ReadOnly; readOnly != m.readOnly {
		m.readOnly = readOnly
		m, _ = m.all(readOnlyMsg(readOnly))
	}
	if had == has {
		return m, nil
	}
	return m.all(evidenceMsg(has))
}
