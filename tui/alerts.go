package tui

import (
	"context"
	"slices"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
)

// alerts lists every alert on its way to a channel, and what became of those that
// were.
type alerts struct {
	listPane[admin.Delivery]
	state string // "" shows all
}

// alertStates are what one key goes through: all first, then what needs a person.
var alertStates = []string{"", store.DeliveryReview, store.DeliveryFailed, store.DeliveryPending, store.DeliverySending, store.DeliveryDelivered, store.DeliveryDiscarded}

func newAlerts(p pane) screen {
	return alerts{listPane: newListPane(p, func(d admin.Delivery) string { return d.ID },
		column{title: "AGE", width: 7, right: true},
		column{title: "STATE", width: 12},
		column{title: "CHANNEL", width: 12},
		column{title: "KIND", width: 15, drop: 1},
		column{title: "TRIES", width: 5, right: true, drop: 3},
		column{title: "TEXT"},
		column{title: "ERROR", width: 30, drop: 2},
		column{title: "ID", width: 26, drop: 4},
	)}
}

func (m alerts) fetch() fetch[admin.Delivery] {
	return matching(func(ctx context.Context, p admin.Paging) (admin.Page[admin.Delivery], error) {
		return m.svc.Deliveries(ctx, admin.DeliveryFilter{Paging: p, State: m.state})
	}, m.list.filter.inForce(), func(d admin.Delivery) []string { return m.row(d).cells })
}

func (m alerts) load() tea.Cmd { return m.read(m.fetch()) }

func (m alerts) update(msg tea.Msg) (screen, tea.Cmd) {
	if k, is := msg.(tea.KeyMsg); is && m.open == nil {
		return m.key(k)
	}
	var cmd tea.Cmd
	m.listPane, cmd = m.told(msg)
	return m, cmd
}

func (m alerts) key(msg tea.KeyMsg) (screen, tea.Cmd) {
	p, cmd, handled := m.press(msg)
	if m.listPane = p; handled {
		return m, cmd
	}
	d, ok := m.list.current()
	switch {
	case key.Matches(msg, keys.State):
		m.state = alertStates[(slices.Index(alertStates, m.state)+1)%len(alertStates)]
		m.list, cmd = m.list.start()
	case key.Matches(msg, keys.Test):
		m.pane, cmd = m.ask(m.testDialog(d.Channel))
	case !ok:
	case key.Matches(msg, keys.Open):
		m.open, cmd = newAlert(m.pane, d), reload
	case key.Matches(msg, keys.Copy):
		cmd = copyText(d.ID)
	default:
		m.pane, cmd = m.decide(msg, []admin.Delivery{d})
	}
	return m, cmd
}

func (m alerts) back() (screen, bool) {
	var was bool
	m.listPane, was = m.leave()
	return m, was
}

func (m alerts) title() string { return m.titled("all alerts") }

func (m alerts) bindings() []key.Binding {
	if now := m.keysNow(); now != nil {
		return now
	}
	d, _ := m.list.current()
	b := append([]key.Binding{keys.Open}, m.offAll(decisions(d)...)...)
	return append(append(b, m.off(keys.Test), keys.State, keys.Filter, keys.Copy, keys.Back), moving()...)
}

func (m alerts) view(w, h int) string {
	if m.open != nil {
		return m.open.view(w, h)
	}
	says, none := "all alert deliveries, newest first", "no alerts yet"
	if m.state != "" {
		says, none = "alerts in state "+m.state+", newest first", "no alerts in state "+m.state
	}
	return m.draw(m.list.view(w, h, says, none, m.row), w, h)
}

func (m alerts) row(d admin.Delivery) tableRow {
	waits := d.State == store.DeliveryReview || d.State == store.DeliveryFailed
	return tableRow{alarm: waits, cells: []string{age(m.now, d.CreatedAt), d.State, d.Channel, d.Kind, count(int64(d.Attempts)), d.Text, d.Error, d.ID}}
}
