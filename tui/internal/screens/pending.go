package screens

import (
	"cmp"
	"context"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

func newPending(filter string) kit.Screen {
	return kit.NewList(pendingSpec(relay.StatePending), filter)
}

// pendingSpec lists the join requests in a state.
func pendingSpec(state string) kit.ListSpec[relay.JoinRequest] {
	next := kit.NextAfter(state, relay.StatePending, relay.StateRejected, relay.StateApproved)
	caption := state + " · hosts that are not enrolled"
	if state == relay.StateUnreviewed {
		caption = "hosts that enrolled without approval"
	}
	return kit.ListSpec[relay.JoinRequest]{
		Title: "Pending", Caption: caption, Empty: "no hosts",
		Columns: []widget.Column{ // the fingerprint stays, because an approval depends on it
			{Title: "HOST", IsName: true}, {Title: "FINGERPRINT"}, {Title: "ADDRESS", Drop: 2},
			{Title: "AGE", AlignRight: true, Drop: 1}, {Title: "NOTE", IsText: true, Min: 11},
		},
		ID: func(j relay.JoinRequest) string { return j.Key.String() },
		Row: func(e kit.Env, j relay.JoinRequest) widget.Row {
			note := j.Reason
			if j.NameInUse {
				note = "name in use"
			}
			return widget.Row{Alarm: j.NameInUse, Cells: []string{cmp.Or(j.Name, "-"), j.Fingerprint, j.Address, e.Age(j.Since), note}}
		},
		Fetch: func(e kit.Env, _ kit.Query) kit.Fetch[relay.JoinRequest] {
			return func(ctx context.Context, p admin.Paging) (admin.Page[relay.JoinRequest], error) {
				return e.Service.JoinRequests(ctx, admin.JoinFilter{Paging: p, State: state})
			}
		},
		Facts: joinRequestFacts,
		Actions: []kit.Action[relay.JoinRequest]{
			{Key: widget.Bind("approve", "a"), Many: true, Dialog: approveDialog, Applies: func(j relay.JoinRequest) bool { return j.State != relay.StateApproved }},
			{Key: widget.Bind("reject", "x"), Many: true, Dialog: rejectDialog, Applies: func(j relay.JoinRequest) bool { return j.State != relay.StateRejected }},
			{Key: widget.Bind("approve a key", "n"), NoRow: true, Rare: true, Dialog: approveKeyDialog},
			{Key: widget.Bind("invites", "i"), NoRow: true, Rare: true, Run: func(kit.Env, relay.JoinRequest) kit.Effect { return kit.Effect{Jump: "invites"} }},
		},
		Views: []kit.View[relay.JoinRequest]{{Key: widget.Bind(next, keyState.Keys()...), ClearMarks: true,
			Spec: func(kit.Env) kit.ListSpec[relay.JoinRequest] { return pendingSpec(next) }}},
	}
}

func joinRequestFacts(e kit.Env, j relay.JoinRequest) describe.Facts {
	when := e.Describer().Time
	facts := describe.Facts{fact("host", j.Name), fact("fingerprint", j.Fingerprint), fact("key", j.Key.String()), fact(j.State+" since", when(j.Since))}
	if j.State != relay.StatePending {
		return factsOf(append(facts, fact("by", j.Actor), fact("reason", j.Reason))...)
	}
	facts = append(facts, fact("last request", when(j.LastSeen)), fact("address", j.Address))
	if j.NameInUse {
		facts = append(facts, alarmIf(true, "name in use", "another host has this name: check the fingerprint"))
	}
	return factsOf(facts...)
}

func approveDialog(e kit.Env, rows []relay.JoinRequest) kit.Dialog {
	return decisionDialog(e, rows, relay.StateApproved, kit.Dialog{Title: "Approve " + display.Plural(len(rows), "host") + "?", Reason: kit.OptionalReason,
		Lines: []string{"An approved host can enrol. First check that agentmbx doctor on the host shows the same fingerprint."}})
}

func rejectDialog(e kit.Env, rows []relay.JoinRequest) kit.Dialog {
	return decisionDialog(e, rows, relay.StateRejected, kit.Dialog{Title: "Reject " + display.Plural(len(rows), "host") + "?", TakesAccess: true, Reason: kit.RequiredReason,
		Lines: []string{"A rejected host cannot enrol until you approve it."}})
}

// decisionDialog completes d so that it lists every host, and puts them into a state.
func decisionDialog(e kit.Env, rows []relay.JoinRequest, state string, d kit.Dialog) kit.Dialog {
	var lines []string
	decision := admin.ApprovalAction{Names: map[wire.PublicKey]string{}}
	for _, j := range rows {
		decision.Hosts, decision.Names[j.Key] = append(decision.Hosts, j.Key.String()), j.Name
		lines = append(lines, j.Fingerprint+"  "+j.Name)
	}
	d.Lines = slices.Concat(lines, []string{""}, d.Lines)
	d.Apply = func(ctx context.Context, a admin.Action, _ kit.Form) (kit.Result, error) {
		decision.Action = a
		return decide(ctx, e, state, decision)
	}
	return d
}

func approveKeyDialog(e kit.Env, _ []relay.JoinRequest) kit.Dialog {
	return kit.Dialog{Title: "Approve a key in advance?", Reason: kit.OptionalReason,
		Lines:  []string{"The host with this key can then enrol. To get the key, run agentmbx doctor --json on the host and copy host_pubkey."},
		Fields: []kit.Field{{Label: "key", Required: true}},
		Apply: func(ctx context.Context, a admin.Action, f kit.Form) (kit.Result, error) {
			return decide(ctx, e, relay.StateApproved, admin.ApprovalAction{Action: a, Hosts: []string{input.Trim(f.Value("key"))}})
		},
	}
}

func decide(ctx context.Context, e kit.Env, state string, a admin.ApprovalAction) (kit.Result, error) {
	r, err := workflow.Decide(ctx, e.Service, state, a)
	if len(r.Hosts) == 1 {
		h := r.Hosts[0]
		return kit.Result{Text: describe.HostLabel(admin.Host{Name: h.Name, Fingerprint: h.Fingerprint}) + " is " + h.State}, err
	}
	return kit.Result{Text: state + " " + display.Plural(len(r.Hosts), "host")}, err
}
