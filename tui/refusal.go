package tui

import (
	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/relay"
)

// refusal is one refused push: what is known of it fits on a page, and does not
// change.
type refusal struct {
	textPane
	of        relay.Refusal
	asked     bool // to be dismissed
	dismissed bool
}

func (m refusal) load() tea.Cmd { return nil }

func (m refusal) update(msg tea.Msg) (screen, tea.Cmd) {
	m.pane = m.hear(msg)
	if done, is := msg.(doneMsg); is && m.asked {
		m.asked, m.dismissed = false, done.err == nil
	}
	k, is := msg.(tea.KeyMsg)
	if !is {
		return m, nil
	}
	p, cmd, handled := m.press(k, len(m.lines(m.w)))
	switch m.textPane = p; {
	case handled:
		m.asked = m.asked || cmd != nil
	case key.Matches(k, keys.Trace):
		cmd = jump("trace", m.of.ItemID)
	case key.Matches(k, keys.Copy):
		cmd = copyText(m.of.ItemID)
	case key.Matches(k, keys.Dismiss) && !m.dismissed:
		m.pane, cmd = m.ask(m.dismissDialog([]relay.Refusal{m.of}))
	}
	return m, cmd
}

func (m refusal) back() (screen, bool) {
	p, was := m.leave()
	m.pane = p
	return m, was
}

func (m refusal) title() string { return "refused push" }

func (m refusal) bindings() []key.Binding {
	if m.dialog != nil {
		return m.dialog.bindings()
	}
	if m.dismissed {
		return []key.Binding{keys.Trace, keys.Copy, keys.Back}
	}
	return []key.Binding{m.off(keys.Dismiss), keys.Trace, keys.Copy, keys.Back}
}

func (m refusal) view(w, h int) string { return m.show(m.lines(w), w, h) }

func (m refusal) lines(w int) []string {
	r := m.of
	var list []fact
	if m.dismissed {
		list = append(list, fact{label: "state", text: "dismissed and removed from the list"})
	}
	return facts(m.look, append(list, []fact{
		{label: "refused", text: when(m.now, r.At)},
		{label: "reason", text: r.Reason},
		{label: "count", text: count(r.Count) + " from this sender for this reason; the last one is shown"},
		{label: "item", text: r.ItemID},
		{label: "from", text: orNone(r.Name)},
		{label: "fingerprint", text: r.Sender.Fingerprint()},
		{label: "key", text: r.Sender.String()},
		{},
		{label: "next step", text: "The sender received the error, and the item was not stored. To block the host, find it in Enrolments (3)."},
	}...), w)
}
