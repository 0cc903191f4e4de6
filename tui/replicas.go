package tui

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/display"
)

func newReplicas(p pane, filter string) screen {
	return newListScreen(p, listSpec[admin.Replica]{
		title: "Replicas", caption: "oldest first", empty: "no replica is running", filter: filter,
		columns: []column{
			{title: "NAME"},
			{title: "ROLE", width: 8},
			{title: "VERSION", width: 12, drop: 1},
			{title: "UP", width: 7, right: true},
			{title: "LAST SEEN", width: 11, right: true, drop: 2},
			{title: "POLLS", width: 7, right: true},
		},
		id: func(r admin.Replica) string { return r.ID },
		row: func(now time.Time, r admin.Replica) tableRow {
			return tableRow{alarm: !r.Live,
				cells: []string{r.Name, r.Role(), r.Version, formatAge(now, r.StartedAt), formatAgo(now, r.LastSeen), display.Count(r.LongPolls)}}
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
			page.Items, err = admin.ListReplicas(ctx, p.svc)
			return page, err
		},
	})
}
