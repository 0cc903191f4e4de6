package tui

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/charmbracelet/bubbles/key"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// newQueues lists the queues that are not empty. Enter opens a queue's items.
func newQueues(p pane) screen { return newListScreen(p, queuesSpec(store.ByDepth)) }

func queuesSpec(order store.QueueOrder) listSpec[admin.Queue] {
	empty := "all queues are empty"
	if order == store.ByBytes {
		empty = "no queue has 1 MiB or more"
	}
	return listSpec[admin.Queue]{
		title: "Queues", caption: queueOrders[order], empty: empty, id: queueID, row: queueRow, open: newItems,
		minFlexWidth: 10, // keeps every count in 80 columns
		columns: []widget.Column{
			{Title: "TARGET", IsName: true},
			{Title: "FINGERPRINT", Width: 19, Drop: 1},
			{Title: "STATE", Width: 7},
			{Title: "ACCOUNT", Width: 16, Drop: 3, IsName: true},
			{Title: "ITEMS", Width: 7, AlignRight: true},
			{Title: "HELD", Width: 6, AlignRight: true, Drop: 2},
			{Title: "SIZE", Width: 9, AlignRight: true},
			{Title: "OLDEST", Width: 7, AlignRight: true},
			{Title: "HEAD", Width: 17, AlignRight: true, Drop: 5},
			{Title: "ACKED", Width: 17, AlignRight: true, Drop: 4},
		},
		search: func(m listScreen[admin.Queue]) fetchFunc[admin.Queue] {
			return searchHosts(m.filterText(), func(ctx context.Context, text string, p admin.Paging) (admin.Page[admin.Queue], error) {
				return m.svc.Queues(ctx, admin.QueueFilter{Paging: p, Text: text, Sort: order})
			}, func(q admin.Queue) []string { return []string{q.Target.Name, q.Target.Fingerprint, q.Account} })
		},
		actions: []rowAction[admin.Queue]{copyAction(queueID)},
		views: []listView[admin.Queue]{{key: keys.Sort, spec: func(pane) listSpec[admin.Queue] {
			return queuesSpec(nextAfter(order, store.ByDepth, store.ByBytes, store.ByOldest))
		}}},
		footer: func(listScreen[admin.Queue]) []key.Binding {
			return []key.Binding{keys.Open, keys.Filter, keys.Sort, keys.Copy}
		},
	}
}

func queueID(q admin.Queue) string { return q.Target.Key.String() }

var queueOrders = map[store.QueueOrder]string{
	store.ByDepth:  "queues by item count",
	store.ByBytes:  "queues of 1 MiB or more, by size",
	store.ByOldest: "queues by oldest item",
}

func queueRow(now time.Time, q admin.Queue) widget.Row {
	name, state, held := hostName(q.Target), "live", ""
	if !q.Live {
		state = "REVOKED"
	}
	if q.HeldItems > 0 {
		held = display.Count(q.HeldItems)
	}
	return widget.Row{Alarm: !q.Live, Cells: []string{name, q.Target.Fingerprint, state, q.Account, display.Count(q.Items), held, formatSize(q.Bytes),
		formatAge(now, q.Oldest), display.Count(q.Head), display.Count(q.Acked)}}
}

func hostName(h admin.Host) string { return cmp.Or(h.Name, "(no name)") }

// fetchQueue returns a host's queue, or nil if it is empty.
func fetchQueue(ctx context.Context, svc admin.API, target wire.PublicKey) (*admin.Queue, error) {
	p, err := svc.Queues(ctx, admin.QueueFilter{Paging: admin.Paging{Limit: 1}, Target: target})
	if len(p.Items) == 0 {
		return nil, err
	}
	return &p.Items[0], err
}

// queueSummary describes the contents of a queue in one line.
func queueSummary(now time.Time, q admin.Queue, withQuota bool) string {
	text := countOf(q.Items, "item") + ", " + formatSize(q.Bytes)
	if withQuota {
		text += fmt.Sprintf(", %d%% of its quota", q.Percent)
	}
	if q.HeldItems > 0 {
		text += ", " + display.Count(q.HeldItems) + " held"
	}
	if !q.Oldest.IsZero() {
		text += ", oldest " + formatAge(now, q.Oldest)
	}
	return text
}
