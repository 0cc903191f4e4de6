package tui

import (
	"cmp"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/screens"
)

// handleTick advances the clock and reloads what is due.
func (m app) handleTick(msg tickMsg) (app, tea.Cmd) {
	m.now = time.Time(msg)
	m, load := m.refresh()
	return m, tea.Batch(load, m.scheduleTick())
}

// refresh reloads the current tab if that is due. The status has the alarms, so it does not wait for
// a tab that is slow or delayed.
func (m app) refresh() (app, tea.Cmd) {
	if m.refreshDue() && !m.tabs[m.current].loading {
		if m = m.finishMeasuring(); !m.isDelayed() {
			e := m.env()
			e.IsTimedRefresh = true
			return m.startMeasuring(true).requestTab(m.current, e)
		}
	}
	if m.isDue(m.statusRequestedAt) {
		return m.requestStatus()
	}
	return m, nil
}

// refreshDue reports whether the refresh interval of the current tab has passed.
func (m app) refreshDue() bool { return m.isDue(m.tabs[m.current].requestedAt) }

// isDue reports whether a request that was made at a time should be repeated. Pausing has no effect
// while the relay is unreachable, so that the TUI notices when it comes back.
func (m app) isDue(requestedAt time.Time) bool {
	if m.paused && !m.disconnected {
		return false
	}
	return m.now.Sub(requestedAt) > m.options.Refresh-m.tickInterval()/2
}

// requestStatus requests the relay's status, unless a request is in flight.
func (m app) requestStatus() (app, tea.Cmd) {
	if m.statusInFlight {
		return m, nil
	}
	m.statusInFlight, m.statusRequestedAt, m.overviewHasStatus = true, m.now, false
	return m, m.routeToTab(m.sessionID(), kit.Request(m.service.Status, func(s admin.Status, err error) tea.Msg { return statusMsg{s, err} }))
}

// loadTab loads a tab at once, whatever its traffic.
func (m app) loadTab(i int) (app, tea.Cmd) {
	return m.startMeasuring(false).requestTab(i, m.env())
}

// requestTab requests the relay's status and a tab's data. If the tab is already loading, it
// queues another load instead. The overview includes the status, so its refresh needs one request.
func (m app) requestTab(i int, e kit.Env) (app, tea.Cmd) {
	var status, load tea.Cmd
	if e.IsTimedRefresh && m.isOnOverview() && m.tabs[i].err == nil && !m.statusInFlight {
		m.statusRequestedAt, m.overviewHasStatus = m.now, true
	} else {
		m, status = m.requestStatus()
	}
	switch cmd, id := m.tabs[i].Load(e), m.tabs[i].id; {
	case m.tabs[i].loading:
		m = m.withTab(i, func(t *tab) { t.reloadQueued = true })
	case cmd == nil: // the screen has all of its data
		m = m.withTab(i, func(t *tab) { t.requestedAt, t.loadedAt = m.now, cmp.Or(t.loadedAt, m.now) })
	default:
		m = m.withTab(i, func(t *tab) { t.loading, t.reloadQueued, t.requestedAt = true, false, m.now })
		now := m.options.Now
		load = func() tea.Msg {
			msg := cmd()
			return loadMsg{id, now(), msg}
		}
	}
	return m, tea.Batch(status, load)
}

func (m app) handleLoad(msg loadMsg) (app, tea.Cmd) {
	i, err := m.tabIndex(msg.tab), kit.ErrorOf(msg.msg)
	if i < 0 {
		return m, nil
	}
	if i == m.current {
		m = m.clearHintOnFailure(m.tabs[i].err, err)
	}
	queued := m.tabs[i].reloadQueued
	m = m.withTab(i, func(t *tab) { t.loading, t.err = false, err })
	pace := m.pace
	var status, cmd, load tea.Cmd
	if i == overviewTab && m.overviewHasStatus {
		m, status = m.takeOverviewStatus(msg.msg)
	}
	if !m.isDisconnected(err) {
		m, cmd = m.sendToTab(i, msg.msg)
	}
	hasOldRows := m.tabs[i].loading && !m.tabs[i].loadedAt.IsZero() // until the last page has arrived
	if err == nil && !hasOldRows {
		m = m.withTab(i, func(t *tab) { t.loadedAt = msg.at })
	}
	if queued && !m.tabs[i].loading {
		m, load = m.loadTab(i)
	}
	if i == m.current {
		m.pace = pace // a further page is a part of the same load
	} else {
		m = m.startMeasuring(false) // the traffic was another tab's
	}
	return m, tea.Batch(status, cmd, load)
}

// takeOverviewStatus records the status in the response to the overview's load. If that has failed,
// it requests the status alone.
func (m app) takeOverviewStatus(msg tea.Msg) (app, tea.Cmd) {
	status, ok := screens.OverviewStatus(msg)
	if !ok {
		return m.requestStatus()
	}
	m.overviewHasStatus = false
	return m.recordStatus(statusMsg{status: status})
}

// clearHintOnFailure frees the status line for the error of a request that has begun to fail.
func (m app) clearHintOnFailure(previous, err error) app {
	if previous != nil || err == nil || m.statusIsOutcome {
		return m
	}
	return m.setStatus("", nil)
}
