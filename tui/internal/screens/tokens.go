package screens

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

func newTokens(filter string) kit.Screen {
	isActive := func(t relay.AdminToken) bool { return t.State == relay.TokenActive }
	isUnrevoked := func(t relay.AdminToken) bool { return t.State != relay.TokenRevoked }
	return kit.NewList(kit.ListSpec[relay.AdminToken]{
		Title: "Tokens", Caption: "named admin tokens, newest first; those in the settings are not listed", Empty: "no tokens",
		Columns: []widget.Column{{Title: "NAME", IsName: true}, {Title: "ACCESS"}, {Title: "STATE", Tone: stateTone},
			{Title: "EXPIRES", Drop: 1}, {Title: "LAST USED"}, {Title: "CREATED BY", IsActor: true, Drop: 2}},
		ID: func(t relay.AdminToken) string { return t.ID },
		Row: func(e kit.Env, t relay.AdminToken) widget.Row {
			return widget.Row{Faint: !isActive(t), Cells: []string{t.Name, t.Permission(), t.State, e.Ago(t.ExpiresAt), e.Ago(t.LastUsedAt), t.CreatedBy}}
		},
		Fetch: func(e kit.Env, _ kit.Query) kit.Fetch[relay.AdminToken] { return e.Service.Tokens },
		Facts: func(e kit.Env, t relay.AdminToken) describe.Facts {
			when := e.Describer().Time
			return describe.Facts{fact("token", t.Name), fact("access", t.Permission()), fact("state", t.State), fact("created", when(t.CreatedAt)+" by "+t.CreatedBy),
				fact("expires", when(t.ExpiresAt)), fact("last used", when(t.LastUsedAt)), fact("revoked", kit.Join(" by ", when(t.RevokedAt), t.RevokedBy))}
		},
		Actions: []kit.Action[relay.AdminToken]{
			{Key: keyCreate, NoRow: true, Dialog: createTokenDialog},
			{Key: keyRevoke, Dialog: revokeTokenDialog},
			{Key: widget.Bind("revoke, keep descendants", "K"), Rare: true, Applies: isUnrevoked, Dialog: revokeRenewedTokenDialog},
			{Key: widget.Bind("revoke as stolen", "X"), Rare: true, Dialog: revokeStolenTokenDialog},
			{Key: widget.Bind("log", "l"), Run: func(_ kit.Env, t relay.AdminToken) kit.Effect {
				return kit.Effect{Jump: "log actor:" + t.ActorPrefix()}
			}},
		},
	}, filter)
}

// createTokenDialog proposes read-only access, where the command's default is full access.
func createTokenDialog(e kit.Env, _ []relay.AdminToken) kit.Dialog {
	return kit.Dialog{Title: "Create an admin token?",
		Lines: []string{"The relay log records the token's name. Full access allows every admin action, including the creation of further tokens."},
		Fields: []kit.Field{{Label: "name", Required: true}, {Label: "access", Default: "read-only", Hint: "or backups, or full"},
			{Label: "expires", Default: "90d", Hint: "a duration, a date or never"}},
		Validate: validWith(parseToken),
		Apply: func(ctx context.Context, a admin.Action, f kit.Form) (kit.Result, error) {
			create, _ := parseToken(f) // already validated
			create.Action = a
			r, err := e.Service.CreateToken(ctx, create)
			return kit.Result{Text: "created token " + r.Name + " with " + r.Permission() + " access", Value: r.Token, Created: r.ID,
				Lines: []string{"The token is shown only once. Its holder saves it in a private file and runs:", "agentmbx relay context add RELAY --url ADMIN_URL --token-file FILE"}}, err
		},
	}
}

func parseToken(f kit.Form) (a admin.CreateTokenAction, err error) {
	access, err := input.Choice(f.Value("access"), "read-only", relay.TokenForBackups, "full")
	if err != nil {
		return a, fmt.Errorf("access: %w", err)
	}
	a, err = workflow.ParseToken(f.Value("name"), f.Value("expires"), f.Now)
	a.ReadOnly, a.Backups = access != "full", access == relay.TokenForBackups
	return a, err
}

func revokeTokenDialog(e kit.Env, rows []relay.AdminToken) kit.Dialog {
	return tokenRevocationDialog(e, rows[0], admin.RevokeTokenAction{}, "Revoke token "+rows[0].Name+" and what it created?",
		"The relay refuses its next request and ends its open ones. To renew a token, keep its descendants (K) instead.")
}

func revokeRenewedTokenDialog(e kit.Env, rows []relay.AdminToken) kit.Dialog {
	return tokenRevocationDialog(e, rows[0], admin.RevokeTokenAction{KeepDescendants: true}, "Revoke token "+rows[0].Name+" and keep what it created?",
		"The relay refuses its next request and ends its open ones.")
}

func revokeStolenTokenDialog(e kit.Env, rows []relay.AdminToken) kit.Dialog {
	return tokenRevocationDialog(e, rows[0], admin.RevokeTokenAction{Stolen: true}, "Revoke stolen token "+rows[0].Name+" and its descendants?")
}

// tokenRevocationDialog returns a dialog that plans and applies a revocation of t.
func tokenRevocationDialog(e kit.Env, t relay.AdminToken, revoke admin.RevokeTokenAction, title string, text ...string) kit.Dialog {
	revoke.Name = t.Name
	if revoke.Stolen || t.State != relay.TokenActive { // a newer token may have its name
		revoke.Name = t.ID
	}
	run := func(ctx context.Context, a admin.Action, dryRun bool) (admin.TokenResult, error) {
		call := revoke
		call.Action, call.DryRun = a, dryRun
		return e.Service.RevokeToken(ctx, call)
	}
	return kit.Dialog{Title: title, Lines: text, TakesAccess: true, ConfirmWord: t.Name, Reason: kit.OptionalReason,
		Plan: func(ctx context.Context) (lines []string, _ error) {
			r, err := run(ctx, admin.Action{Actor: e.Actor}, true)
			if warning := describe.OwnTokenWarning(r); warning != "" {
				lines = []string{warning, ""}
			}
			return append(lines, describe.RevokedToken(r, revoke)...), err
		},
		Apply: func(ctx context.Context, a admin.Action, _ kit.Form) (kit.Result, error) {
			r, err := run(ctx, a, false)
			return kit.Result{Text: "revoked token " + r.Name, Lines: describe.RevokedToken(r, revoke)}, err
		},
	}
}
