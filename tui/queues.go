package tui

import (
	"context"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
)

// queues lists the queues that hold something; one opens to its items.
type queues struct {
	listPane[admin.Queue]
	sort store.QueueOrder
}

func newQueues(d env) screen {
	m := queues{sort: store.ByDepth, listPane: newListPane(pane{env: d}, queueID,
		column{title: "TARGET", name: true},
		column{title: "FINGERPRINT", width: 19, drop: 1},
		column{title: "STATE", width: 7},
		column{title: "ACCOUNT", width: 16, drop: 3, name: true},
		column{title: "ITEMS", width: 7, right: true},
		column{title: "HELD", width: 6, right: true, drop: 2},
		column{title: "SIZE", width: 9, right: true},
		column{title: "OLDEST", width: 7, right: true},
		column{title: "HEAD", width: 17, right: true, drop: 5},
		column{title: "ACKED", width: 17, right: true, drop: 4},
	)}
	m.list.table.flex = 10 // keeps every count in 80 columns
	return m
}

func queueID(q admin.Queue) string { return q.Target.Key.String() }

func (m queues) fetch() fetch[admin.Queue] {
	svc, order := m.svc, m.sort
	return searching(m.list.filter.inForce(), func(ctx context.Context, text string, p admin.Paging) (admin.Page[admin.Queue], error) {
		return svc.Queues(ctx, admin.QueueFilter{Paging: p, Text: text, Sort: order})
	}, func(q admin.Queue) []string { return []string{q.Target.Name, q.Target.Fingerprint, q.Account} })
}

func (m queues) load() tea.Cmd { return m.read(m.fetch()) }

func (m queues) update(msg tea.Msg) (screen, tea.Cmd) {
	if k, is := msg.(tea.KeyMsg); is && m.open == nil {
		return m.key(k)
	}
	var cmd tea.Cmd
	m.listPane, cmd = m.told(msg)
	return m, cmd
}

func (m queues) key(msg tea.KeyMsg) (screen, tea.Cmd) {
	p, cmd, handled := m.press(msg)
	if m.listPane = p; handled {
		return m, cmd
	}
	q, ok := m.list.current()
	switch {
	case key.Matches(msg, keys.Sort):
		m.sort = map[store.QueueOrder]store.QueueOrder{store.ByDepth: store.ByBytes, store.ByBytes: store.ByOldest, store.ByOldest: store.ByDepth}[m.sort]
		m.list, cmd = m.list.start()
	case key.Matches(msg, keys.Open) && ok:
		m.open, cmd = newItems(m.pane, q), reload
	case key.Matches(msg, keys.Copy) && ok:
		cmd = copyText(q.Target.Key.String())
	}
	return m, cmd
}

func (m queues) back() (screen, bool) {
	var was bool
	m.listPane, was = m.leave()
	return m, was
}

func (m queues) title() string { return m.titled("Queues") }

func (m queues) bindings() []key.Binding {
	if now := m.keysNow(); now != nil {
		return now
	}
	return append([]key.Binding{keys.Open, keys.Filter, keys.Sort, keys.Copy}, moving()...)
}

func (m queues) view(w, h int) string {
	if m.open != nil {
		return m.open.view(w, h)
	}
	none := "all queues are empty"
	if m.sort == store.ByBytes {
		none = "no queue has 1 MiB or more"
	}
	return m.list.view(w, h, queueOrders[m.sort], none, m.row)
}

var queueOrders = map[store.QueueOrder]string{
	store.ByDepth:  "queues by item count",
	store.ByBytes:  "queues of 1 MiB or more, by size",
	store.ByOldest: "queues by oldest item",
}

func (m queues) row(q admin.Queue) tableRow {
	name, state, held := hostName(q.Target), "live", ""
	if !q.Live {
		state = "REVOKED"
	}
	if q.HeldItems > 0 {
		held = count(q.HeldItems)
	}
	return tableRow{alarm: !q.Live, cells: []string{name, q.Target.Fingerprint, state, q.Account, count(q.Items), held, size(q.Bytes),
		age(m.now, q.Oldest), count(q.Head), count(q.Acked)}}
}

// hostName is the name of a host, or a word where it has none.
func hostName(h admin.Host) string {
	if h.Name == "" {
		return "(no name)"
	}
	return h.Name
}
