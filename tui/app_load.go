package tui

import (
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
)

// handleTick advances the clock and reloads the current tab if a refresh is due.
func (m app) handleTick(msg tickMsg) (app, tea.Cmd) {
	m.now = time.Time(msg)
	m, cmd := m.broadcast(msg)
	cmds := []tea.Cmd{cmd, m.scheduleTick()}
	if m.refreshDue() {
		m, cmd = m.loadTab(m.current)
		cmds = append(cmds, cmd)
	}
	return m, tea.Batch(cmds...)
}

// refreshDue reports whether the current tab should be reloaded. Pausing has no effect
// while the relay is unreachable, so that the TUI notices when it comes back.
func (m app) refreshDue() bool {
	if m.paused && !m.relay.disconnected {
		return false
	}
	return m.now.Sub(m.tabs[m.current].requestedAt) > m.options.Refresh-m.tickInterval()/2
}

// loadTab requests a tab's data and the relay's status. If the tab is already loading, it
// queues another load instead. At most one status request is in flight.
func (m app) loadTab(i int) (app, tea.Cmd) {
	var cmds []tea.Cmd
	if m.tabs[i].loading {
		m = m.withTab(i, func(t *tab) { t.reloadQueued = true })
	} else if cmd := m.tabs[i].load(); cmd != nil {
		m = m.withTab(i, func(t *tab) { t.loading, t.reloadQueued, t.requestedAt = true, false, m.now })
		id, now := m.tabs[i].id, m.options.Now
		cmds = append(cmds, func() tea.Msg {
			msg := cmd()
			return loadMsg{id, now(), msg}
		})
	}
	if !m.statusInFlight && !loadsStatus(m.tabs[i].screen) {
		m.statusInFlight, m.statusRequestedAt = true, m.now
		cmds = append(cmds, m.requestStatus())
	}
	return m, tea.Batch(cmds...)
}

// loadsStatus reports whether the screen's data includes the relay's status, which then
// needs no separate request.
func loadsStatus(s screen) bool {
	switch s.(type) {
	case detailScreen[admin.Overview], jobsScreen:
		return true
	}
	return false
}

func (m app) requestStatus() tea.Cmd {
	return request(m.svc.Status, func(s admin.Status, err error) tea.Msg { return statusMsg{m.sessionID(), m.options.Now(), s, err} })
}

func (m app) handleLoad(msg loadMsg) (app, tea.Cmd) {
	err := errorOf(msg.msg)
	m = m.trackConnection(msg.msg, msg.at)
	i := m.tabIndex(msg.tab)
	if i < 0 {
		return m, nil
	}
	if i == m.current {
		m = m.clearHintOnFailure(m.tabs[i].err, err)
	}
	m = m.withTab(i, func(t *tab) {
		t.loading, t.err = false, err
		if err == nil {
			t.loadedAt = msg.at
		}
	})
	if loadsStatus(m.tabs[i].screen) {
		m.statusRequestErr = err
	}
	var known, cmd, again tea.Cmd
	if err == nil {
		switch v := msg.msg.(type) {
		case detailMsg[admin.Overview]:
			m, known = m.recordStatus(v.value.Status)
		case response[jobsData]:
			m, known = m.recordStatus(v.value.status)
		}
	}
	if msg.msg != nil && !m.isDisconnected(err) {
		m, cmd = m.sendToTab(i, msg.msg)
	}
	if m.tabs[i].reloadQueued {
		m, again = m.loadTab(i)
	}
	return m, tea.Batch(known, cmd, again)
}

// clearHintOnFailure frees the status line for the error of a request that has begun to fail.
func (m app) clearHintOnFailure(previous, err error) app {
	if previous != nil || err == nil || m.statusIsOutcome {
		return m
	}
	return m.setStatus("", nil)
}
