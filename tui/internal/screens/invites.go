package screens

import (
	"context"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

func newInvites(filter string) kit.Screen {
	isOpen := func(i relay.Invite) bool { return i.State == store.InviteOpen }
	return kit.NewList(kit.ListSpec[relay.Invite]{
		Title: "Invites", Caption: "newest first", Empty: "no invites",
		Columns: []widget.Column{{Title: "ID"}, {Title: "STATE", Tone: stateTone}, {Title: "USES"}, {Title: "EXPIRES"}, {Title: "BY", IsActor: true, Drop: 1}, {Title: "REASON", IsText: true}},
		ID:      func(i relay.Invite) string { return i.ID },
		Row: func(e kit.Env, i relay.Invite) widget.Row {
			expires := "-"
			if isOpen(i) {
				expires = e.Ago(i.ExpiresAt)
			}
			return widget.Row{Faint: !isOpen(i), Cells: []string{i.ID, i.State, describe.InviteUses(i), expires, i.Actor, i.Reason}}
		},
		Fetch: func(e kit.Env, _ kit.Query) kit.Fetch[relay.Invite] { return e.Service.Invites },
		Facts: func(e kit.Env, i relay.Invite) describe.Facts {
			when := e.Describer().Time
			return factsOf(fact("invite", i.ID), fact("state", i.State), fact("uses", describe.InviteUses(i)), fact("created", when(i.CreatedAt)),
				fact("expires", when(i.ExpiresAt)), fact("by", i.Actor), fact("reason", i.Reason))
		},
		Actions: []kit.Action[relay.Invite]{
			{Key: keyCreate, NoRow: true, Dialog: createInviteDialog},
			{Key: keyRevoke, Applies: isOpen, Dialog: revokeInviteDialog},
		},
	}, filter)
}

func createInviteDialog(e kit.Env, _ []relay.Invite) kit.Dialog {
	parse := func(f kit.Form) (admin.CreateInviteAction, error) {
		if strings.EqualFold(strings.TrimSpace(f.Value("uses")), "jobs") {
			return workflow.ParseJobInvite(f.Value("expires"), f.Now)
		}
		return workflow.ParseInvite(f.Value("uses"), f.Value("expires"), f.Now)
	}
	lines := []string{"Anyone who has it can enrol a host until it is used up, expires or is revoked.",
		"For a pipeline, set uses to jobs and expires to 365d."}
	if e.Status.Enrolment == relay.EnrolOpen {
		lines = append(lines, "This relay is open, so hosts can also enrol without it.")
	}
	return kit.Dialog{Title: "Create an invite?", Lines: lines, Reason: kit.OptionalReason,
		Fields:   []kit.Field{{Label: "uses", Default: "1"}, {Label: "expires", Default: "24h"}},
		Validate: validWith(parse),
		Apply: func(ctx context.Context, a admin.Action, f kit.Form) (kit.Result, error) {
			create, _ := parse(f) // already validated
			create.Action = a
			r, err := e.Service.CreateInvite(ctx, create)
			secret, advice := describe.NewInvite(r, true)
			return kit.Result{Text: "created invite " + r.Invite.ID, Value: secret, Lines: advice, Created: r.Invite.ID}, err
		},
	}
}

func revokeInviteDialog(e kit.Env, rows []relay.Invite) kit.Dialog {
	id := rows[0].ID
	return kit.Dialog{Title: "Revoke invite " + id + "?", TakesAccess: true, Reason: kit.RequiredReason,
		Lines: []string{"It stops working permanently. Hosts that enrolled with it stay enrolled."},
		Apply: func(ctx context.Context, a admin.Action, _ kit.Form) (kit.Result, error) {
			_, err := e.Service.RevokeInvite(ctx, admin.RevokeInviteAction{Action: a, ID: id})
			return kit.Result{Text: "revoked invite " + id}, err
		},
	}
}
