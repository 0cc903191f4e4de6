package tui

import (
	"fmt"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
)

// item is all there is to know of one item; its body is nobody's business here.
type item struct {
	textPane
	it   admin.Item
	gone bool
}

func newItem(p pane, it admin.Item) screen { return item{textPane: textPane{pane: p}, it: it} }

func (m item) load() tea.Cmd { return find(m.it.ItemRef, m.svc.Item) }

func (m item) update(msg tea.Msg) (screen, tea.Cmd) {
	m.pane = m.hear(msg)
	switch msg := msg.(type) {
	case foundMsg[relay.ItemRef, admin.Item]:
		switch {
		case msg.id != m.it.ItemRef: // about one that was open before
		case msg.gone():
			m.gone = true
		case msg.err == nil:
			m.it, m.gone = msg.is, false
		}
	case tea.KeyMsg:
		return m.key(msg)
	}
	return m, nil
}

func (m item) key(msg tea.KeyMsg) (screen, tea.Cmd) {
	p, cmd, handled := m.press(msg, len(m.lines(m.w)))
	if m.textPane = p; handled {
		return m, cmd
	}
	one := []admin.Item{m.it}
	held := m.it.Held != nil
	switch {
	case key.Matches(msg, keys.Copy):
		cmd = copyText(m.it.ID)
	case key.Matches(msg, keys.Trace):
		cmd = jump("trace", m.it.ID)
	case m.gone:
	case key.Matches(msg, keys.Hold) && !held:
		m.pane, cmd = m.ask(m.holdDialog(one))
	case key.Matches(msg, keys.Release) && held:
		m.pane, cmd = m.ask(m.releaseDialog(one))
	case key.Matches(msg, keys.Discard) && held:
		m.pane, cmd = m.ask(m.discardDialog(one))
	}
	return m, cmd
}

func (m item) back() (screen, bool) {
	p, was := m.leave()
	m.pane = p
	return m, was
}

func (m item) title() string { return "item " + clean(m.it.ID) }

func (m item) bindings() []key.Binding {
	switch {
	case m.dialog != nil:
		return m.dialog.bindings()
	case m.gone:
		return []key.Binding{keys.Trace, keys.Copy, keys.Back}
	case m.it.Held != nil:
		return []key.Binding{m.off(keys.Release), m.off(keys.Discard), keys.Trace, keys.Copy, keys.Back}
	}
	return []key.Binding{m.off(keys.Hold), keys.Trace, keys.Copy, keys.Back}
}

func (m item) view(w, h int) string { return m.show(m.lines(w), w, h) }

func (m item) lines(w int) []string {
	it := m.it
	list := []fact{
		{label: "item", text: it.ID},
		{label: "kind", text: it.Kind},
		m.state(),
		{label: "to", text: hostText(it.TargetHost)},
		{label: "from", text: hostText(it.Sender)},
	}
	if it.SenderHost != "" && it.SenderHost != it.Sender.Name {
		list = append(list, fact{label: "", text: "named " + it.SenderHost + " when it was pushed"})
	}
	list = append(list,
		fact{label: "sequence", text: fmt.Sprint(it.Seq)},
		fact{label: "size", text: size(it.Bytes) + "  (" + counted(it.Bytes, "byte") + ")"},
		fact{label: "sha256", text: it.Hash},
		fact{label: "accepted", text: when(m.now, it.AcceptedAt)},
		fact{label: "expires", text: when(m.now, it.ExpiresAt)},
	)
	if it.Held != nil {
		list = append(list,
			fact{label: "held", text: when(m.now, it.Held.At)},
			fact{label: "by", text: it.Held.Actor},
			fact{label: "reason", text: it.Held.Reason})
	}
	list = append(list, fact{}, fact{label: "body", text: "never shown"})
	return facts(m.look, list, w)
}

// state says where the item stands.
func (m item) state() fact {
	switch {
	case m.gone:
		return fact{label: "state", text: "REMOVED: acknowledged, expired, discarded, or released with a new sequence number; press t to trace it", alarm: true}
	case m.it.Held != nil:
		return fact{label: "state", text: "held: not delivered until it is released"}
	}
	return fact{label: "state", text: "queued"}
}

// hostText is a host by name and fingerprint.
func hostText(h admin.Host) string { return hostName(h) + "  " + h.Fingerprint }
