package tui

import (
	"fmt"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

// switchMsg is the result of connecting to a context.
type switchMsg struct {
	to  Context
	svc admin.API
	err error
}

// startSwitch connects to the named context. It refuses while a write is in flight, because
// the outcome, which may be an error or a secret, would never be displayed.
func (m app) startSwitch(name string) (app, tea.Cmd) {
	to, ok := kit.FindByID(m.contexts, name, contextName)
	switch {
	case !ok:
		return m.setStatus("", fmt.Errorf("there is no context %q; :ctx lists them", name)), nil
	case m.pendingWrites > 0:
		return m.setStatus("", fmt.Errorf("not switched: wait for the result of your change to %s", m.options.relayName())), nil
	}
	m.switchingTo = name
	return m, func() tea.Msg {
		svc, err := to.Connect()
		return switchMsg{to, svc, err}
	}
}

// finishSwitch replaces the whole app, so that no state of the old relay remains.
func (m app) finishSwitch(msg switchMsg) (app, tea.Cmd) {
	if msg.to.Name != m.switchingTo {
		return m, nil
	}
	m.switchingTo = ""
	if msg.err != nil {
		return m.setStatus("", fmt.Errorf("not switched to %s: %w", msg.to.Name, msg.err)), nil
	}
	o := m.options
	o.Service, o.Context, o.Where, o.StoreDir = msg.svc, msg.to.Name, msg.to.Where, msg.to.StoreDir
	if o.ReadOnly {
		o.Service = admin.ReadOnly(o.Service)
	}
	next := newSession(o, m.contexts, m.lastID+1)
	next.w, next.h = m.w, m.h
	return next.setStatus("switched to "+msg.to.Name, nil).loadTab(0)
}

// sessionID identifies the time between two switches. Tabs of earlier sessions have lower IDs,
// so late responses for them are dropped.
func (m app) sessionID() int { return m.tabs[0].id }
