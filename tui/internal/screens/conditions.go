package screens

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

func newConditions(filter string) kit.Screen {
	return kit.NewList(kit.ListSpec[admin.Condition]{
		Title: "Conditions", Caption: "of all replicas", Empty: "no conditions are active", ID: conditionID, WrapLast: true,
		Columns: []widget.Column{{Title: "CONDITION"}, {Title: "SEVERITY", Drop: 1}, {Title: "FOR", AlignRight: true}, {Title: "CAUSE", IsText: true}},
		Row: func(e kit.Env, c admin.Condition) widget.Row {
			return widget.Row{Alarm: c.Severity != health.Notice, Cells: []string{c.ID, string(c.Severity), e.Age(c.Since), e.Suggest(c.Cause)}}
		},
		Fetch: func(e kit.Env, _ kit.Query) kit.Fetch[admin.Condition] { return kit.OnePage(e.Service.Conditions) },
		Actions: []kit.Action[admin.Condition]{
			{Key: kit.KeyOpen, Run: openSubject},
			{Key: widget.Bind("describe", "d"), Run: func(_ kit.Env, c admin.Condition) kit.Effect { return kit.Effect{Open: newCondition(c)} }},
			acknowledgeAction(),
		},
	}, filter)
}

func conditionID(c admin.Condition) string { return c.Replica + " " + c.ID + " " + c.Subject }

// newCondition shows the cause of a condition and its next step.
func newCondition(c admin.Condition) kit.Screen {
	return kit.NewDetail(kit.DetailSpec[admin.Condition]{
		Title: "Condition", Initial: &c, Removable: true,
		Lines: func(e kit.Env, _ kit.Detail[admin.Condition]) []string {
			return e.DrawFacts(factsOf(fact("condition", c.ID), describe.Fact{Label: "severity", Value: string(c.Severity), Severity: c.Severity},
				fact("replica", c.Replica), fact("since", e.Describer().Time(c.Since)), fact("cause", c.Cause), fact("next step", c.Next)))
		},
		Actions: []kit.Action[admin.Condition]{{Key: keyNextStep, Applies: hasTarget, Run: openSubject}, acknowledgeAction()},
	})
}

func acknowledgeAction() kit.Action[admin.Condition] {
	return kit.Action[admin.Condition]{Key: keyAcknowledge,
		Applies: func(c admin.Condition) bool { return health.Lookup(c.ID).Acknowledge != "" },
		Dialog:  func(e kit.Env, rows []admin.Condition) kit.Dialog { return acknowledgeDialog(e, rows[0].ID) }}
}

func acknowledgeDialog(e kit.Env, id string) kit.Dialog {
	return kit.Dialog{Title: "Acknowledge " + id + "?", Reason: kit.OptionalReason, Lines: []string{health.Lookup(id).Acknowledge},
		Apply: func(ctx context.Context, a admin.Action, _ kit.Form) (kit.Result, error) {
			_, err := e.Service.Acknowledge(ctx, admin.AcknowledgeAction{Action: a, ID: id})
			return kit.Result{Text: "acknowledged " + id}, err
		}}
}
