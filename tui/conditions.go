package tui

import (
	"context"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

func newConditions(p pane, filter string) screen {
	return newListScreen(p, listSpec[admin.Condition]{
		title: "Conditions", caption: "of all replicas", empty: "no conditions are active", filter: filter,
		columns: []widget.Column{
			{Title: "CONDITION", Width: 23},
			{Title: "SEVERITY", Width: 8, Drop: 1},
			{Title: "FOR", Width: 7, AlignRight: true},
			{Title: "CAUSE"},
		},
		id: func(c admin.Condition) string { return c.Replica + " " + c.ID + " " + c.Subject },
		row: func(now time.Time, c admin.Condition) widget.Row {
			return widget.Row{Alarm: c.Severity != admin.SeverityNotice, Cells: []string{c.ID, c.Severity, formatAge(now, c.Since), c.Cause}}
		},
		detail: func(now time.Time, c admin.Condition) []detailRow {
			return slices.DeleteFunc([]detailRow{
				{label: "condition", text: c.ID},
				{label: "severity", text: c.Severity, alarm: c.Severity != admin.SeverityNotice},
				{label: "replica", text: c.Replica},
				{label: "since", text: formatTimeAndAge(now, c.Since)},
				{label: "cause", text: c.Cause},
				{label: "next step", text: c.Next},
			}, func(r detailRow) bool { return r.text == "" })
		},
		fetch: func(ctx context.Context, _ admin.Paging) (page admin.Page[admin.Condition], err error) {
			lister, err := admin.Reading[admin.ConditionLister](p.svc)
			if err == nil {
				page.Items, err = lister.Conditions(ctx)
			}
			return page, err
		},
	})
}
