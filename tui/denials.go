package tui

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
)

// denials is the deny list: every refusal that need not be for ever.
type denials struct {
	listPane[admin.Denial]
	all bool // those that are over, too
}

func newDenials(p pane) screen {
	return denials{listPane: newListPane(p, func(n admin.Denial) string { return fmt.Sprint(n.ID) },
		column{title: "HOST OR CLIENT", width: 24, name: true},
		column{title: "BY", width: 11, drop: 1},
		column{title: "ADDED", width: 11, right: true, drop: 2},
		column{title: "ENDS", width: 9, right: true},
		column{title: "REASON"},
	)}
}

// fetch filters by any displayed text, or by the name or key of an enrolled host.
func (m denials) fetch() fetch[admin.Denial] {
	text := m.list.filter.inForce()
	return func(ctx context.Context, p admin.Paging) (page admin.Page[admin.Denial], err error) {
		var named []admin.Enrolment
		if text != "" {
			if named, err = m.svc.Resolve(ctx, text); err != nil {
				return page, err
			}
		}
		all := func(ctx context.Context, p admin.Paging) (admin.Page[admin.Denial], error) {
			return m.svc.Denials(ctx, admin.DenialFilter{Paging: p, All: m.all})
		}
		return matching(all, text, func(n admin.Denial) []string {
			if slices.ContainsFunc(named, func(e admin.Enrolment) bool { return e.Fingerprint == n.HostFP }) {
				return []string{text}
			}
			return append(m.row(n).cells, "client "+n.ClientID)
		})(ctx, p)
	}
}

func (m denials) load() tea.Cmd { return m.read(m.fetch()) }

func (m denials) update(msg tea.Msg) (screen, tea.Cmd) {
	switch msg := msg.(type) {
	case denyMsg:
		return m, msg.act(m.pane)
	case tea.KeyMsg:
		return m.key(msg)
	}
	var cmd tea.Cmd
	m.listPane, cmd = m.told(msg)
	return m, cmd
}

func (m denials) key(msg tea.KeyMsg) (screen, tea.Cmd) {
	p, cmd, handled := m.press(msg)
	if m.listPane = p; handled {
		return m, cmd
	}
	n, ok := m.list.current()
	switch {
	case key.Matches(msg, keys.State):
		m.all = !m.all
		m.list, cmd = m.list.start()
	case key.Matches(msg, keys.Deny):
		m.pane, cmd = m.ask(m.denyDialog())
	case key.Matches(msg, keys.Unblock) && ok:
		m.pane, cmd = m.ask(m.unblockDialog(n, ""))
	case key.Matches(msg, keys.Copy) && ok:
		cmd = copyText(cmp.Or(n.HostFP, n.ClientID))
	}
	return m, cmd
}

func (m denials) back() (screen, bool) {
	var was bool
	m.listPane, was = m.leave()
	return m, was
}

func (m denials) title() string { return "deny list" }

func (m denials) bindings() []key.Binding {
	if now := m.keysNow(); now != nil {
		return now
	}
	return append([]key.Binding{m.off(keys.Deny), m.off(keys.Unblock), keys.Filter, keys.State, keys.Copy, keys.Back}, moving()...)
}

func (m denials) view(w, h int) string {
	says, none := "active denials, newest first", "no active denials"
	if m.all {
		says, none = "all denials, newest first", "the deny list is empty"
	}
	return m.draw(m.list.view(w, h, says, none, m.row), w, h)
}

func (m denials) row(n admin.Denial) tableRow {
	ends := "expired"
	if n.InForce {
		ends = due(m.now, n.Until)
	}
	return tableRow{faint: !n.InForce, cells: []string{whoIs(n), n.Source, ago(m.now, n.AddedAt), ends, n.Reason}}
}
