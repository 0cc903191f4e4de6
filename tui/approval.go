package tui

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/input"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

func newPending(p pane, filter string) screen {
	return newListScreen(p, pendingSpec(p, relay.StatePending, filter))
}

// pendingSpec lists the join requests in a state.
func pendingSpec(p pane, state, filter string) listSpec[relay.JoinRequest] {
	next := nextAfter(state, relay.StatePending, relay.StateRejected, relay.StateApproved)
	caption := state + " · hosts that are not enrolled"
	if state == relay.StateUnreviewed {
		caption = "hosts that enrolled without approval"
	}
	return listSpec[relay.JoinRequest]{
		title: "Pending", caption: caption, empty: "no hosts", filter: filter,
		views: []listView[relay.JoinRequest]{{key: widget.Bind(next, keys.State.Keys()...), clearMarks: true,
			spec: func(p pane) listSpec[relay.JoinRequest] { return pendingSpec(p, next, filter) }}},
		columns: []widget.Column{
			{Title: "HOST"}, {Title: "FINGERPRINT", Width: 19}, {Title: "ADDRESS", Width: 15, Drop: 1},
			{Title: "AGE", Width: 6, AlignRight: true}, {Title: "NOTE", Width: 11},
		},
		id: func(j relay.JoinRequest) string { return j.Key.String() },
		row: func(now time.Time, j relay.JoinRequest) widget.Row {
			note := j.Reason
			if j.NameInUse {
				note = "name in use"
			}
			return widget.Row{ID: j.Key.String(), Alarm: j.NameInUse,
				Cells: []string{cmp.Or(j.Name, "-"), j.Fingerprint, cmp.Or(j.Address, "-"), formatAge(now, j.Since), note}}
		},
		fetch: func(ctx context.Context, paging admin.Paging) (admin.Page[relay.JoinRequest], error) {
			return p.svc.JoinRequests(ctx, admin.JoinFilter{Paging: paging, State: state})
		},
		detail: joinRequestDetails,
		actions: []rowAction[relay.JoinRequest]{
			joinAction("Approve", "a", relay.StateApproved, admin.API.Approve),
			joinAction("Reject", "x", relay.StateRejected, admin.API.Reject),
			{key: widget.Bind("approve a key", "n"), noRow: true, dialog: approveKeyDialog},
			{key: widget.Bind("invites", "i"), noRow: true, run: func(relay.JoinRequest) tea.Cmd { return jumpTo("invites", "") }},
		},
	}
}

// findPending returns a filter for the pending hosts that match text. With inPart, part of
// a name or fingerprint is enough. It returns "" if none match or the request fails.
func findPending(ctx context.Context, svc admin.API, text string, inPart bool) string {
	if len(text) > maxFilterBytes || isMessageID(text) {
		return ""
	}
	if key, err := wire.ParsePublicKey(text); err == nil {
		text = key.Fingerprint()
	} else if fp, err := wire.ParseFingerprint(text); err == nil {
		text = fp
	}
	page, err := svc.JoinRequests(ctx, admin.JoinFilter{Paging: admin.Paging{Limit: admin.MaxPage}, Text: text})
	if err != nil || !slices.ContainsFunc(page.Items, func(j relay.JoinRequest) bool { return inPart || strings.EqualFold(j.Name, text) }) {
		return ""
	}
	return text
}

func joinRequestDetails(now time.Time, j relay.JoinRequest) []detailRow {
	list := []detailRow{
		{label: "host", text: cmp.Or(j.Name, "-")},
		{label: "fingerprint", text: j.Fingerprint},
		{label: "key", text: j.Key.String()},
		{label: j.State + " since", text: formatTimeAndAge(now, j.Since)},
	}
	if j.State != relay.StatePending {
		return append(list, detailRow{label: "by", text: j.Actor}, detailRow{label: "reason", text: cmp.Or(j.Reason, "-")})
	}
	list = append(list, detailRow{label: "last request", text: formatTimeAndAge(now, j.LastSeen)}, detailRow{label: "address", text: cmp.Or(j.Address, "-")})
	if j.NameInUse {
		list = append(list, detailRow{label: "name in use", text: "another host has this name: check the fingerprint", alarm: true})
	}
	return list
}

type decideFunc func(admin.API, context.Context, admin.ApprovalAction) (admin.ApprovalResult, error)

// joinAction is the action that puts the selected hosts into a state.
func joinAction(verb, on, state string, decide decideFunc) rowAction[relay.JoinRequest] {
	return rowAction[relay.JoinRequest]{
		key: widget.Bind(strings.ToLower(verb), on), many: true,
		applies: func(j relay.JoinRequest) bool { return j.State != state },
		dialog: func(p pane, rows []relay.JoinRequest) dialog {
			d := dialog{title: fmt.Sprintf("%s %s?", verb, countOf(len(rows), "host")), needsReason: true, reasonOptional: state == relay.StateApproved}
			var hosts []string
			names := map[wire.PublicKey]string{}
			for _, j := range rows {
				names[j.Key] = j.Name
				hosts, d.lines = append(hosts, j.Key.String()), append(d.lines, j.Fingerprint+"  "+j.Name)
			}
			effect := "A rejected host cannot enrol until you approve it."
			if state == relay.StateApproved {
				effect = "An approved host can enrol. First check that agentmbx doctor on the host shows the same fingerprint."
			}
			d.lines = append(d.lines, "", effect)
			d.onConfirm = submitDecision(p, decide, names, func(dialog) []string { return hosts })
			return d
		},
	}
}

func approveKeyDialog(p pane, _ []relay.JoinRequest) dialog {
	return dialog{title: "Approve a key in advance?", needsReason: true, reasonOptional: true,
		lines:     []string{"The host with this key can then enrol. To get the key, run agentmbx doctor --json on the host and copy host_pubkey."},
		fields:    []formField{{label: "key", required: true}},
		onConfirm: submitDecision(p, admin.API.Approve, nil, func(d dialog) []string { return []string{d.fieldValue("key")} }),
	}
}

// decisionBatch keeps a request with long host names within the size limit of the admin API.
const decisionBatch = 100

func submitDecision(p pane, decide decideFunc, names map[wire.PublicKey]string, hosts func(dialog) []string) func(dialog) tea.Cmd {
	return p.submitWrite(func(ctx context.Context, a admin.Action, d dialog) (result, error) {
		var r admin.ApprovalResult
		for batch := range slices.Chunk(hosts(d), decisionBatch) {
			seen := maps.Clone(names)
			maps.DeleteFunc(seen, func(k wire.PublicKey, _ string) bool { return !slices.Contains(batch, k.String()) })
			part, err := decide(p.svc, ctx, admin.ApprovalAction{Action: a, Hosts: batch, Names: seen})
			if err != nil || len(part.Hosts) == 0 {
				return result{}, withProgress(err, len(r.Hosts), len(hosts(d)))
			}
			r.Hosts = append(r.Hosts, part.Hosts...)
		}
		if len(r.Hosts) == 1 {
			return result{text: r.Hosts[0].Fingerprint + " is " + r.Hosts[0].State}, nil
		}
		return result{text: r.Hosts[0].State + " " + countOf(len(r.Hosts), "host")}, nil
	})
}

func newInvites(p pane, filter string) screen {
	uses := func(i relay.Invite) string { return fmt.Sprintf("%d/%d", i.Uses, i.MaxUses) }
	return newListScreen(p, listSpec[relay.Invite]{
		title: "Invites", caption: "newest first", empty: "no invites", filter: filter,
		columns: []widget.Column{{Title: "ID", Width: 12}, {Title: "STATE", Width: 7}, {Title: "USES", Width: 11}, {Title: "EXPIRES", Width: 10}, {Title: "REASON"}},
		id:      func(i relay.Invite) string { return i.ID },
		row: func(now time.Time, i relay.Invite) widget.Row {
			expires := "-"
			if i.State == store.InviteOpen {
				expires = "in " + formatDuration(max(i.ExpiresAt.Sub(now), 0))
			}
			return widget.Row{ID: i.ID, Faint: i.State != store.InviteOpen, Cells: []string{i.ID, i.State, uses(i), expires, i.Reason}}
		},
		fetch: func(ctx context.Context, paging admin.Paging) (admin.Page[relay.Invite], error) {
			return p.svc.Invites(ctx, paging)
		},
		detail: func(now time.Time, i relay.Invite) []detailRow {
			return []detailRow{{label: "invite", text: i.ID}, {label: "state", text: i.State}, {label: "uses", text: uses(i)},
				{label: "created", text: formatTimeAndAge(now, i.CreatedAt)}, {label: "expires", text: formatTime(i.ExpiresAt)},
				{label: "by", text: i.Actor}, {label: "reason", text: cmp.Or(i.Reason, "-")}}
		},
		actions: []rowAction[relay.Invite]{
			{key: widget.Bind("create", "n"), noRow: true, dialog: createInviteDialog},
			{key: widget.Bind("revoke", "x"), applies: func(i relay.Invite) bool { return i.State == store.InviteOpen }, dialog: revokeInviteDialog},
		},
	})
}

func createInviteDialog(p pane, _ []relay.Invite) dialog {
	return dialog{title: "Create an invite?", needsReason: true, reasonOptional: true,
		lines:    []string{"Anyone with its token can enrol a host until it is used up, expires or is revoked."},
		fields:   []formField{{label: "uses", hint: "default 1"}, {label: "expires", hint: "default 24h"}},
		validate: func(d dialog) error { _, err := parseInviteForm(d); return err },
		onConfirm: p.submitWrite(func(ctx context.Context, a admin.Action, d dialog) (result, error) {
			create, _ := parseInviteForm(d) // already checked by validate
			create.Action = a
			r, err := p.svc.CreateInvite(ctx, create)
			if err != nil {
				return result{}, err
			}
			return result{text: "created invite " + r.Invite.ID, value: r.Token, created: r.Invite.ID,
				lines: []string{"The token is shown only once. On the host, run this and paste the token:", "agentmbx relay set URL --key KEY --invite -", "KEY is this relay's fingerprint."}}, nil
		}),
	}
}

// parseInviteForm parses the fields of createInviteDialog.
func parseInviteForm(d dialog) (a admin.CreateInviteAction, err error) {
	uses, err := input.Int(cmp.Or(d.fieldValue("uses"), "1"))
	if err != nil || uses < 1 || uses > relay.MaxInviteUses {
		return a, fmt.Errorf("uses must be 1 to %d", relay.MaxInviteUses)
	}
	end, err := input.Future(cmp.Or(d.fieldValue("expires"), "24h"), d.now)
	life := end.Sub(d.now)
	if err != nil || life < time.Second || life > relay.MaxInviteLife {
		return a, errors.New("expires must be 1s to 365d")
	}
	return admin.CreateInviteAction{Uses: int(uses), ExpiresIn: int64(life / time.Second)}, nil
}

func revokeInviteDialog(p pane, rows []relay.Invite) dialog {
	id := rows[0].ID
	return dialog{title: "Revoke invite " + id + "?", needsReason: true,
		lines: []string{"Its token stops working permanently. Hosts that enrolled with it stay enrolled."},
		onConfirm: p.submitWrite(func(ctx context.Context, a admin.Action, _ dialog) (result, error) {
			_, err := p.svc.RevokeInvite(ctx, admin.RevokeInviteAction{Action: a, ID: id})
			return result{text: "revoked invite " + id}, err
		}),
	}
}

// pendingHostsText is the overview's note on pending hosts, or "".
func pendingHostsText(pending int) string {
	if pending == 0 {
		return ""
	}
	return fmt.Sprintf("%d waiting (:pending), ", pending)
}
