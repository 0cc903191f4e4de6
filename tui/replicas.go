package tui

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

func newReplicas(p pane, filter string) screen {
	return newListScreen(p, listSpec[admin.Replica]{
		title: "Replicas", caption: "oldest first", empty: "no replica is running", filter: filter,
		columns: []widget.Column{
			{Title: "NAME"},
			{Title: "ROLE", Width: 8},
			{Title: "VERSION", Width: 12, Drop: 1},
			{Title: "UP", Width: 7, AlignRight: true},
			{Title: "LAST SEEN", Width: 11, AlignRight: true, Drop: 2},
			{Title: "POLLS", Width: 7, AlignRight: true},
		},
		id: func(r admin.Replica) string { return r.ID },
		row: func(now time.Time, r admin.Replica) widget.Row {
			return widget.Row{Alarm: !r.Live,
				Cells: []string{r.Name, r.Role(), r.Version, formatAge(now, r.StartedAt), formatAgo(now, r.LastSeen), display.Count(r.LongPolls)}}
		},
		detail: func(now time.Time, r admin.Replica) []detailRow {
			return []detailRow{
				{label: "name", text: r.Name},
				{label: "id", text: r.ID},
				{label: "role", text: r.Role(), alarm: !r.Live},
				{label: "version", text: r.Version},
				{label: "started", text: formatTimeAndAge(now, r.StartedAt)},
				{label: "last seen", text: formatTimeAndAge(now, r.LastSeen)},
				{label: "long polls", text: display.Count(r.LongPolls)},
			}
		},
		fetch: func(ctx context.Context, _ admin.Paging) (page admin.Page[admin.Replica], err error) {
			page.Items, err = p.svc.Replicas(ctx)
			return page, err
		},
	})
}
