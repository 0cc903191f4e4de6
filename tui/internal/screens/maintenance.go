package screens

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

func newMaintenance(string) kit.Screen {
	return kit.NewDetail(kit.DetailSpec[admin.Status]{
		Title: "Maintenance",
		Fetch: func(ctx context.Context, e kit.Env, _ string) (admin.Status, error) { return e.Service.Status(ctx) },
		Lines: func(e kit.Env, d kit.Detail[admin.Status]) []string {
			s, state, effect := d.Value, "off", "the relay accepts new mail"
			if s.Maintenance != nil {
				state, effect = s.Maintenance.String(), "pushes get a 503 and are retried; pulls and acks continue"
			}
			return e.DrawFacts(describe.Facts{fact("maintenance", state), fact("effect", effect), fact("queued", display.Plural(s.Totals.Items-s.Totals.Held, "item"))})
		},
		Actions: []kit.Action[admin.Status]{
			maintenanceAction(true, "on", kit.RequiredReason, "The relay refuses new mail until you turn this off, even after a restart. Senders retry later, and queued mail is still delivered."),
			maintenanceAction(false, "off", kit.OptionalReason, "The relay accepts new mail again."),
		},
	})
}

func maintenanceAction(on bool, word string, reason kit.Reason, effect string) kit.Action[admin.Status] {
	return kit.Action[admin.Status]{
		Key:     widget.Bind("turn "+word, "m"),
		Applies: func(s admin.Status) bool { return on == (s.Maintenance == nil) },
		Dialog: func(e kit.Env, _ []admin.Status) kit.Dialog {
			return kit.Dialog{Title: "Turn maintenance mode " + word + "?", Lines: []string{effect}, Reason: reason,
				Apply: func(ctx context.Context, a admin.Action, _ kit.Form) (kit.Result, error) {
					_, err := e.Service.SetMaintenance(ctx, admin.MaintenanceAction{Action: a, On: on})
					return kit.Result{Text: "maintenance mode is " + word}, err
				}}
		},
	}
}
