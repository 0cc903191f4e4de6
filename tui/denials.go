package tui

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/charmbracelet/bubbles/key"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// denialsSpec lists the active denials or, with all, the expired ones too.
func denialsSpec(all bool) listSpec[admin.Denial] {
	caption, empty := "active denials, newest first", "no active denials"
	if all {
		caption, empty = "all denials, newest first", "the deny list is empty"
	}
	return listSpec[admin.Denial]{
		title: "deny list", caption: caption, empty: empty,
		columns: []widget.Column{
			{Title: "HOST OR CLIENT", Width: 24, IsName: true},
			{Title: "BY", Width: 11, Drop: 1},
			{Title: "ADDED", Width: 11, AlignRight: true, Drop: 2},
			{Title: "ENDS", Width: 9, AlignRight: true},
			{Title: "REASON"},
		},
		id: func(n admin.Denial) string { return fmt.Sprint(n.ID) },
		row: func(now time.Time, n admin.Denial) widget.Row {
			ends := "expired"
			if n.InForce {
				ends = formatTimeLeft(now, n.Until)
			}
			return widget.Row{Faint: !n.InForce, Cells: []string{denialSubject(n), n.Source, formatAgo(now, n.AddedAt), ends, n.Reason}}
		},
		search: func(m listScreen[admin.Denial]) fetchFunc[admin.Denial] { return searchDenials(m, all) },
		actions: []rowAction[admin.Denial]{
			{key: keys.Deny, noRow: true, dialog: func(p pane, _ []admin.Denial) dialog { return denyDialog(p) }},
			{key: keys.Unblock, dialog: func(p pane, rows []admin.Denial) dialog { return unblockDialog(p, rows[0], "") }},
			copyAction(func(n admin.Denial) string { return cmp.Or(n.HostFP, n.ClientID) }),
		},
		views: []listView[admin.Denial]{{key: keys.State, spec: func(pane) listSpec[admin.Denial] { return denialsSpec(!all) }}},
		footer: func(m listScreen[admin.Denial]) []key.Binding {
			return append(m.disableAllIfReadOnly(keys.Deny, keys.Unblock), keys.Filter, keys.State, keys.Copy, keys.Back)
		},
	}
}

// searchDenials filters by any displayed text, or by the name or key of an enrolled host.
func searchDenials(m listScreen[admin.Denial], all bool) fetchFunc[admin.Denial] {
	text := m.filterText()
	return func(ctx context.Context, p admin.Paging) (page admin.Page[admin.Denial], err error) {
		var named []admin.Enrolment
		if text != "" {
			if named, err = m.svc.Resolve(ctx, text); err != nil {
				return page, err
			}
		}
		denials := func(ctx context.Context, p admin.Paging) (admin.Page[admin.Denial], error) {
			return m.svc.Denials(ctx, admin.DenialFilter{Paging: p, All: all})
		}
		return filterByText(denials, text, func(n admin.Denial) []string {
			if slices.ContainsFunc(named, func(e admin.Enrolment) bool { return e.Fingerprint == n.HostFP }) {
				return []string{text}
			}
			return append(m.tableRow(n).Cells, "client "+n.ClientID)
		})(ctx, p)
	}
}
