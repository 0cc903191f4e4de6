package tui

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// itemsScreen lists the items of one queue below a summary of the queue. "o" switches to a
// list of the senders, and choosing one limits the items to that sender.
type itemsScreen struct {
	listScreen[admin.Item]
	queue    admin.Queue
	senders  listScreen[senderRow] // displayed instead of the items if bySender is set
	bySender bool
	sender   *admin.Host // the chosen sender
}

// itemsMsg is the response to a load: a page of the displayed list, and the queue.
type itemsMsg struct {
	page  tea.Msg
	queue *admin.Queue // nil if the queue is empty
	err   error        // error from either request
}

func (m itemsMsg) responseErr() error { return m.err }

func newItems(p pane, q admin.Queue) screen {
	return itemsScreen{queue: q, listScreen: newListScreen(p, itemsSpec(q.Target.Key, wire.PublicKey{})), senders: newListScreen(p, sendersSpec(q.Target))}
}

// itemsSpec lists the items for target. A zero sender means any sender.
func itemsSpec(target, sender wire.PublicKey) listSpec[admin.Item] {
	return listSpec[admin.Item]{
		filterNames: []string{"kind", "from", "older", "id"}, open: newItem, alwaysMark: true,
		minFlexWidth: 26, // a message ID
		columns: []widget.Column{
			{Title: "FROM", Width: 16, IsName: true},
			{Title: "AGE", Width: 6, AlignRight: true},
			{Title: "KIND", Width: 8, Drop: 1},
			{Title: "SIZE", Width: 9, AlignRight: true, Drop: 2},
			{Title: "EXPIRES", Width: 9, AlignRight: true, Drop: 3},
			{Title: "ID", IsName: true},
			{Title: "SEQ", Width: 17, AlignRight: true, Drop: 4},
		},
		id: func(it admin.Item) string { return refID(it.ItemRef) },
		row: func(now time.Time, it admin.Item) widget.Row {
			return widget.Row{Cells: []string{hostName(it.Sender), formatAge(now, it.AcceptedAt), it.Kind, formatSize(it.Bytes), formatTimeLeft(now, it.ExpiresAt), it.ID, fmt.Sprint(it.Seq)}}
		},
		search: func(m listScreen[admin.Item]) fetchFunc[admin.Item] {
			return filterByTerms(func(ctx context.Context, p admin.Paging) (admin.Page[admin.Item], error) {
				typed, err := resolveOneHost(ctx, m.svc, m.query.from)
				if err != nil {
					return admin.Page[admin.Item]{}, err
				}
				return m.svc.Items(ctx, admin.ItemFilter{Paging: p, Target: target, Sender: cmp.Or(typed, sender), Kind: m.query.kind, OlderThan: m.query.before})
			}, m.query, itemTexts)
		},
		actions: []rowAction[admin.Item]{traceAction(messageID), copyAction(messageID)},
		onKey: func(m listScreen[admin.Item], msg tea.KeyMsg) (pane, tea.Cmd) {
			if _, ok := m.list.selectedRow(); ok && key.Matches(msg, keys.Hold) {
				return m.openDialog(holdDialog(m.pane, m.list.chosenRows()))
			}
			return m.pane, nil
		},
		footer: func(m listScreen[admin.Item]) []key.Binding {
			return []key.Binding{keys.Open, keys.Senders, m.disableIfReadOnly(keys.Hold), m.disableIfReadOnly(keys.Mark), keys.Filter, keys.Trace, keys.Copy, keys.Back}
		},
	}
}

// activeList returns the list that is displayed.
func (m itemsScreen) activeList() screen {
	if m.bySender {
		return m.senders
	}
	return m.listScreen
}

func (m itemsScreen) isTyping() bool             { return m.activeList().isTyping() }
func (m itemsScreen) keyBindings() []key.Binding { return m.activeList().keyBindings() }
func (m itemsScreen) title() string {
	return m.titleWithChild(widget.Sanitise(hostName(m.queue.Target)))
}

func (m itemsScreen) load() tea.Cmd {
	loadPage := m.activeList().load()
	if m.child != nil {
		return loadPage
	}
	return func() tea.Msg {
		page := loadPage()
		if err := errorOf(page); err != nil {
			return itemsMsg{page: page, err: err}
		}
		return request(func(ctx context.Context) (*admin.Queue, error) { return fetchQueue(ctx, m.svc, m.queue.Target.Key) },
			func(q *admin.Queue, err error) tea.Msg { return itemsMsg{page, q, err} })()
	}
}

func (m itemsScreen) update(msg tea.Msg) (screen, tea.Cmd) {
	switch msg := msg.(type) {
	case tea.KeyMsg:
		return m.handleKey(msg)
	case itemsMsg:
		if msg.err == nil && msg.queue != nil {
			m.queue = *msg.queue
		} else if msg.err == nil {
			m.queue.Items, m.queue.Bytes, m.queue.HeldItems, m.queue.HeldBytes, m.queue.Oldest = 0, 0, 0, 0, time.Time{}
		}
		return m.update(msg.page)
	}
	var forItems, forSenders tea.Cmd
	m.listScreen, forItems = m.updateList(msg)
	m.senders, forSenders = m.senders.updateList(msg)
	return m, tea.Batch(forItems, forSenders)
}

func (m itemsScreen) handleKey(msg tea.KeyMsg) (_ screen, cmd tea.Cmd) {
	share, selected := m.senders.list.selectedRow()
	switch browsing := m.child == nil && !m.isTyping(); {
	case browsing && key.Matches(msg, keys.Senders):
		m.bySender, cmd = !m.bySender, reload
	case browsing && m.bySender && selected && key.Matches(msg, keys.Open):
		m.sender, m.bySender = &share.Sender, false
		m.listScreen, cmd = m.withSpec(itemsSpec(m.queue.Target.Key, share.Sender.Key))
	case m.bySender:
		m.senders, cmd = m.senders.updateList(msg)
	default:
		m.listScreen, cmd = m.updateList(msg)
	}
	return m, cmd
}

func (m itemsScreen) goBack() (_ screen, closed bool) {
	if m.bySender {
		m.senders, m.bySender = m.senders.closeInnermost() // the list itself closes last
		return m, true
	}
	if m.listScreen, closed = m.closeInnermost(); closed || m.sender == nil {
		return m, closed
	}
	m.sender = nil
	m.listScreen, _ = m.withSpec(itemsSpec(m.queue.Target.Key, wire.PublicKey{})) // the app reloads after goBack
	return m, true
}

func (m itemsScreen) view(w, h int) string {
	if m.child != nil {
		return m.child.view(w, h)
	}
	head := m.headerLines(w)
	rest := max(0, h-len(head))
	caption, empty := "", "nothing is queued"
	if m.sender != nil {
		caption, empty = "only from "+widget.Sanitise(hostName(*m.sender))+" (esc: all)", "nothing is queued from "+hostName(*m.sender)
	} else if m.queue.HeldItems > 0 {
		empty += "; held items are in Quarantine (4)"
	}
	if m.list.filter.open {
		caption = joinNonEmpty(" · ", caption, "ID, name, envelope, receipt, expired, from:HOST, older:2h")
	}
	var list string
	if m.bySender {
		m.dialog, m.senders.dialog = m.senders.dialog, nil // draw it over the whole screen
		list = m.senders.view(w, rest)
	} else {
		list = m.list.view(w, rest, cmp.Or(caption, "queued items in delivery order"), empty, m.tableRow)
	}
	return m.overlayDialog(widget.Block(append(head, strings.Split(list, "\n")...), w, h), w, h)
}

// itemTexts returns the texts of an item that a filter searches.
func itemTexts(it admin.Item) []string {
	return []string{it.ID, fmt.Sprint(it.Seq), it.Sender.Name, it.Sender.Fingerprint, it.Sender.Key.String(), it.TargetHost.Fingerprint}
}

func refID(r relay.ItemRef) string { return fmt.Sprintf("%s/%d/%s", r.Target, r.Seq, r.ID) }

// headerLines summarises the queue in two lines.
func (m itemsScreen) headerLines(w int) []string {
	q := m.queue
	a := hostText(q.Target)
	if q.Account != "" {
		a += "  account " + q.Account
	}
	if !q.Live {
		a += "  NOT ENROLLED"
	}
	b := queueSummary(m.now, q, false)
	if head := fmt.Sprintf(" · acked #%d · head #%d", q.Acked, q.Head); widget.Width(b+head) <= w { // omit it rather than cut the number
		b += head
	}
	return []string{m.theme.Strong(widget.Truncate(a, w)), widget.Truncate(b, w)}
}
