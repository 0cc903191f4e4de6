package tui

import (
	"fmt"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
)

// switchMsg is the result of connecting to a context.
type switchMsg struct {
	to  Context
	svc admin.Service
	err error
}

// startSwitch connects to the named context. It refuses while a write is in flight, because
// the outcome, which may be an error or a secret, would never be displayed.
func (m app) startSwitch(name string) (app, tea.Cmd) {
	to, ok := findByID(m.contexts, name, contextName)
	switch {
	case !ok:
		return m.setStatus("", fmt.Errorf("there is no context %q; :ctx lists them", name)), nil
	case m.pendingWrites > 0:
		return m.setStatus("", fmt.Errorf("not switched: wait for the result of your change to %s", m.relayName)), nil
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
	next, resized := newSession(o, m.contexts, m.lastID+1).handleMsg(tea.WindowSizeMsg{Width: m.w, Height: m.h})
	return next.setStatus("switched to "+msg.to.Name, nil), tea.Batch(resized, reload)
}

// sessionID identifies the time between two switches. Tabs of earlier sessions have lower IDs.
func (m app) sessionID() int { return m.tabs[0].id }

// isFromEarlierSession reports whether msg responds to a request from before a switch.
func (m app) isFromEarlierSession(msg tea.Msg) bool {
	switch msg := msg.(type) {
	case loadMsg:
		return msg.tab < m.sessionID()
	case tabMsg:
		return msg.tab < m.sessionID()
	case statusMsg:
		return msg.session != m.sessionID()
	case searchMsg:
		return msg.session != m.sessionID()
	}
	return false
}

// pendingWritesMsg is added to app.pendingWrites.
type pendingWritesMsg int

// countWrite counts write, which may be nil, as pending while it runs.
func countWrite(write tea.Cmd) tea.Cmd {
	if write == nil {
		return nil
	}
	return tea.Batch(sendMsg(pendingWritesMsg(1)), func() tea.Msg { return tea.BatchMsg{sendMsg(write()), sendMsg(pendingWritesMsg(-1))} })
}
