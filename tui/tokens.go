package tui

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/input"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

func newTokens(p pane, filter string) screen {
	isActive := func(t relay.AdminToken) bool { return t.State == relay.TokenActive }
	return newListScreen(p, listSpec[relay.AdminToken]{
		title: "Tokens", caption: "named admin tokens, newest first; those in the settings are not listed", empty: "no tokens", filter: filter, minFlexWidth: 14,
		columns: []widget.Column{{Title: "NAME", Width: 14, IsName: true}, {Title: "ACCESS", Width: 9}, {Title: "STATE", Width: 7},
			{Title: "EXPIRES", Width: 11, Drop: 1}, {Title: "LAST USED", Width: 11}, {Title: "CREATED BY", IsActor: true, Drop: 2}},
		id: func(t relay.AdminToken) string { return t.ID },
		row: func(now time.Time, t relay.AdminToken) widget.Row {
			return widget.Row{Faint: !isActive(t), Cells: []string{t.Name, t.Permission(), t.State, formatAgo(now, t.ExpiresAt), formatAgo(now, t.LastUsedAt), t.CreatedBy}}
		},
		fetch: func(ctx context.Context, paging admin.Paging) (admin.Page[relay.AdminToken], error) {
			return p.svc.Tokens(ctx, paging)
		},
		detail: func(now time.Time, t relay.AdminToken) []detailRow {
			return []detailRow{{label: "token", text: t.Name}, {label: "access", text: t.Permission()}, {label: "state", text: t.State},
				{label: "created", text: formatTime(t.CreatedAt) + " by " + t.CreatedBy}, {label: "expires", text: formatTimeAndAge(now, t.ExpiresAt)},
				{label: "last used", text: formatTimeAndAge(now, t.LastUsedAt)}, {label: "revoked", text: joinNonEmpty(" by ", formatTime(t.RevokedAt), t.RevokedBy)}}
		},
		actions: []rowAction[relay.AdminToken]{
			{key: widget.Bind("create", "n"), noRow: true, dialog: createTokenDialog},
			{key: keys.Revoke, applies: isActive, dialog: revokeTokenDialog},
			{key: widget.Bind("log", "l"), run: func(t relay.AdminToken) tea.Cmd { return jumpTo("log", "actor:"+t.ActorPrefix()) }},
		},
	})
}

func createTokenDialog(p pane, _ []relay.AdminToken) dialog {
	return dialog{title: "Create an admin token?",
		lines: []string{"The relay log records the token's name. Full access allows every admin action, including the creation of further tokens."},
		fields: []formField{{label: "name", required: true}, {label: "access", hint: "read-only or full; default read-only"},
			{label: "expires", hint: "a duration, a date or never; default 90d"}},
		validate: func(d dialog) error { _, err := parseTokenForm(d); return err },
		onConfirm: p.submitWrite(func(ctx context.Context, a admin.Action, d dialog) (result, error) {
			create, _ := parseTokenForm(d) // already checked by validate
			create.Action = a
			r, err := p.svc.CreateToken(ctx, create)
			return result{text: "created token " + r.Name + " with " + r.Permission() + " access", value: r.Token, created: r.ID,
				lines: []string{"The token is shown only once. Its holder saves it in a private file and runs:", "agentmbx relay context add RELAY --url ADMIN_URL --token-file FILE"}}, err
		}),
	}
}

// parseTokenForm parses the fields of createTokenDialog.
func parseTokenForm(d dialog) (a admin.CreateTokenAction, err error) {
	access, err := input.Choice(cmp.Or(d.fieldValue("access"), "read-only"), "read-only", "full")
	if err != nil {
		return a, fmt.Errorf("access: %w", err)
	}
	expires := d.fieldValue("expires")
	a = admin.CreateTokenAction{Name: d.fieldValue("name"), ReadOnly: access != "full", NeverExpires: strings.EqualFold(expires, "never")}
	if expires == "" || a.NeverExpires {
		return a, nil
	}
	end, err := input.Future(expires, d.now)
	if err != nil {
		return a, fmt.Errorf("expires: %w", err)
	}
	a.ExpiresIn = max(1, int64(end.Sub(d.now)/time.Second)) // 0 would select the default
	return a, nil
}

func revokeTokenDialog(p pane, rows []relay.AdminToken) dialog {
	name := rows[0].Name
	return dialog{title: "Revoke token " + name + "?", confirmWord: name, needsReason: true, reasonOptional: true,
		lines: []string{"The relay refuses its next request and ends its open ones. If you are connected with this token, you lose access."},
		onConfirm: p.submitWrite(func(ctx context.Context, a admin.Action, _ dialog) (result, error) {
			r, err := p.svc.RevokeToken(ctx, admin.RevokeTokenAction{Action: a, Name: name})
			done := result{text: "revoked token " + name}
			if len(r.Created) > 0 {
				done.lines = []string{"These tokens were created with it and still work: " + strings.Join(r.Created, ", ")}
			}
			return done, err
		}),
	}
}
