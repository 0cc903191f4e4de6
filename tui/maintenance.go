package tui

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

func newMaintenance(p pane, _ string) screen {
	return newDetailScreen(p, detailSpec[admin.Status]{
		title: "Maintenance",
		fetch: func(ctx context.Context, _ string) (admin.Status, error) { return p.svc.Status(ctx) },
		lines: func(m detailScreen[admin.Status], w, _ int) []string {
			s, state, effect := m.value, "off", "the relay accepts new mail"
			if s.Maintenance != nil {
				state, effect = s.Maintenance.String(), "pushes get a 503 and are retried; pulls and acks continue"
			}
			return drawDetailRows(m.theme, []detailRow{
				{label: "maintenance", text: state},
				{label: "effect", text: effect},
				{label: "queued", text: countOf(s.Totals.Items-s.Totals.Held, "item")},
			}, w)
		},
		actions: []rowAction[admin.Status]{maintenanceAction(true, "on"), maintenanceAction(false, "off")},
	})
}

func maintenanceAction(on bool, word string) rowAction[admin.Status] {
	return rowAction[admin.Status]{
		key:     widget.Bind("turn "+word, "m"),
		applies: func(s admin.Status) bool { return on == (s.Maintenance == nil) },
		dialog: func(p pane, _ []admin.Status) dialog {
			effect := "The relay accepts new mail again."
			if on {
				effect = "The relay refuses new mail until you turn this off, even after a restart. Senders retry later, and queued mail is still delivered."
			}
			return dialog{title: "Turn maintenance mode " + word + "?", lines: []string{effect}, needsReason: true, reasonOptional: !on,
				onConfirm: p.submitWrite(func(ctx context.Context, a admin.Action, _ dialog) (result, error) {
					_, err := p.svc.SetMaintenance(ctx, admin.MaintenanceAction{Action: a, On: on})
					return result{text: "maintenance mode is " + word}, err
				})}
		},
	}
}
