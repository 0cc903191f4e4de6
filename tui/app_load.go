package tui

import (
	"cmp"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

// handleTick advances the clock and reloads the current tab if a refresh is due.
func (m app) handleTick(msg tickMsg) (_ app, load tea.Cmd) {
	if m.now = time.Time(msg); m.refreshDue() {
		m, load = m.loadTab(m.current)
	}
	return m, tea.Batch(load, m.scheduleTick())
}

// refreshDue reports whether the current tab should be reloaded. Pausing has no effect
// while the relay is unreachable, so that the TUI notices when it comes back.
func (m app) refreshDue() bool {
	if m.paused && !m.disconnected {
		return false
	}
	return m.now.Sub(m.tabs[m.current].requestedAt) > m.options.Refresh-m.tickInterval()/2
}

// loadTab requests the relay's status and a tab's data. If the tab is already loading, it
// queues another load instead. At most one status request is in flight.
func (m app) loadTab(i int) (app, tea.Cmd) {
	var status, load tea.Cmd
	if !m.statusInFlight {
		m.statusInFlight, m.statusRequestedAt = true, m.now
		status = m.routeToTab(m.sessionID(), kit.Request(m.service.Status, func(s admin.Status, err error) tea.Msg { return statusMsg{s, err} }))
	}
	switch cmd, id := m.tabs[i].Load(m.env()), m.tabs[i].id; {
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
	m = m.withTab(i, func(t *tab) {
		t.loading, t.err = false, err
		if err == nil {
			t.loadedAt = msg.at
		}
	})
	var cmd tea.Cmd
	if !m.isDisconnected(err) {
		m, cmd = m.sendToTab(i, msg.msg)
	}
	if queued && !m.tabs[i].loading {
		return m.loadWith(i, cmd)
	}
	return m, cmd
}

// loadWith is loadTab together with another command.
func (m app) loadWith(i int, other tea.Cmd) (app, tea.Cmd) {
	m, load := m.loadTab(i)
	return m, tea.Batch(other, load)
}

// clearHintOnFailure frees the status line for the error of a request that has begun to fail.
func (m app) clearHintOnFailure(previous, err error) app {
	if previous != nil || err == nil || m.statusIsOutcome {
		return m
	}
	return m.setStatus("", nil)
}
