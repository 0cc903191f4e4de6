package tui

import (
	"context"
	"time"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// sendersSpec lists the senders of a queue, those with the most items first.
func sendersSpec(target admin.Host) listSpec[admin.Share] {
	return listSpec[admin.Share]{
		caption: "items by sender; enter filters by the selected sender", empty: "the queue is empty",
		columns: []widget.Column{{Title: "SENDER", IsName: true}, {Title: "FINGERPRINT", Width: 19}, {Title: "ITEMS", Width: 9, AlignRight: true}, {Title: "SIZE", Width: 10, AlignRight: true}},
		id:      func(s admin.Share) string { return s.Sender.Key.String() },
		row: func(_ time.Time, s admin.Share) widget.Row {
			return widget.Row{Cells: []string{hostName(s.Sender), s.Sender.Fingerprint, display.Count(s.Items), formatSize(s.Bytes)}}
		},
		search: func(m listScreen[admin.Share]) fetchFunc[admin.Share] {
			return filterByText(func(ctx context.Context, p admin.Paging) (admin.Page[admin.Share], error) {
				return m.svc.Shares(ctx, admin.ShareFilter{Paging: p, Target: target.Key})
			}, m.filterText(), func(s admin.Share) []string { return m.tableRow(s).Cells })
		},
		footer: func(listScreen[admin.Share]) []key.Binding {
			return []key.Binding{keys.Open, keys.Filter, keys.Senders, keys.Back}
		},
	}
}

func hasQueue(u relay.QuotaUsage) bool { return !u.Host.Key.IsZero() }

// openSenders opens the senders of the queue that a quota limits.
func openSenders(u relay.QuotaUsage) tea.Cmd {
	return sendMsg(openMsg{open: func(p pane, _ string) screen {
		m := newItems(p, admin.Queue{Target: admin.Host{Key: u.Host.Key, Fingerprint: u.Host.Fingerprint, Name: u.Host.Name}, Live: u.Host.Live}).(itemsScreen)
		m.bySender = true
		return m
	}})
}
