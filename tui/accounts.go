package tui

import (
	"context"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

func newAccounts(p pane, filter string) screen {
	return newListScreen(p, listSpec[admin.Account]{
		title: "Accounts", caption: "by name", empty: "no accounts: only a hosted relay has them", filter: filter,
		columns: []widget.Column{
			{Title: "ACCOUNT"},
			{Title: "STATE", Width: 7},
			{Title: "HOSTS", Width: 6, AlignRight: true},
			{Title: "QUEUED", Width: 8, AlignRight: true},
			{Title: "SIZE", Width: 10, AlignRight: true, Drop: 2},
			{Title: "LAST SEEN", Width: 11, AlignRight: true, Drop: 1},
		},
		id: func(a admin.Account) string { return a.Name },
		row: func(now time.Time, a admin.Account) widget.Row {
			return widget.Row{Faint: a.State == admin.AccountPurged, Alarm: a.State == admin.AccountBlocked || a.State == admin.AccountPurging,
				Cells: []string{a.Name, a.State, display.Count(a.Hosts), display.Count(a.Items), formatSize(a.Bytes), formatAgo(now, a.LastSeen)}}
		},
		fetch: func(ctx context.Context, paging admin.Paging) (admin.Page[admin.Account], error) {
			return p.svc.Accounts(ctx, admin.AccountFilter{Paging: paging})
		},
		open:    newAccount,
		actions: accountActions(),
	})
}

func newAccount(p pane, a admin.Account) screen {
	return newDetailScreen(p, detailSpec[admin.Account]{
		title: a.Name,
		fetch: func(ctx context.Context, _ string) (admin.Account, error) {
			return p.svc.Account(ctx, a.Name)
		},
		lines: func(m detailScreen[admin.Account], w, h int) []string {
			var list []detailRow
			for _, f := range m.value.Facts(func(t time.Time) string { return formatAgo(m.now, t) }) {
				list = append(list, detailRow{label: f[0], text: f[1]})
			}
			lines := append(drawDetailRows(m.theme, list, w), "")
			for _, line := range m.value.Remains.Lines() {
				lines = append(lines, widget.Wrap(line, w, h)...)
			}
			return lines
		},
		actions: accountActions(),
	})
}

func accountActions() []rowAction[admin.Account] {
	return []rowAction[admin.Account]{
		{key: keys.Block, dialog: blockAccountDialog, applies: func(a admin.Account) bool { return a.Block == nil }},
		{key: keys.Unblock, dialog: unblockAccountDialog, applies: func(a admin.Account) bool { return a.Block != nil && a.Progress == nil }},
		{key: widget.Bind("purge", "x"), dialog: purgeAccountDialog, applies: func(a admin.Account) bool { return a.State != admin.AccountPurged && a.Progress == nil }},
		{key: widget.Bind("hosts", "e"), run: func(a admin.Account) tea.Cmd { return jumpTo("hosts", a.Name) }},
	}
}

// accountDialog completes d so that confirming it calls change on account a.
func accountDialog(p pane, a admin.Account, d dialog,
	change func(admin.API, context.Context, admin.AccountAction) (admin.AccountResult, error), report func(admin.Account) result,
) dialog {
	d.needsReason = true
	d.lines = append([]string{a.Name, countOf(a.Hosts, "host") + ", " + countOf(a.Items, "item") + " queued", ""}, d.lines...)
	d.onConfirm = p.submitWrite(func(ctx context.Context, action admin.Action, _ dialog) (result, error) {
		r, err := change(p.svc, ctx, admin.AccountAction{Action: action, Account: a.Name})
		return report(r.Account), err
	})
	return d
}

func accountResult(state string) func(admin.Account) result {
	return func(a admin.Account) result { return result{text: "account " + a.Name + " is " + state} }
}

func blockAccountDialog(p pane, rows []admin.Account) dialog {
	return accountDialog(p, rows[0], dialog{title: "Block this account?", reasonHint: "; sent to its hosts",
		lines: []string{"Its hosts are refused and new ones cannot enrol until you unblock it. Its mail stays queued."}}, admin.API.BlockAccount, accountResult("blocked"))
}

func unblockAccountDialog(p pane, rows []admin.Account) dialog {
	return accountDialog(p, rows[0], dialog{title: "Unblock this account?", reasonOptional: true,
		lines: []string{"Its hosts can connect again. Revoked keys stay revoked."}}, admin.API.UnblockAccount, accountResult("unblocked"))
}

func purgeAccountDialog(p pane, rows []admin.Account) dialog {
	word := rows[0].Name
	if len(word) > 40 || word != confirmWordFor(admin.Host{Name: word}) {
		word = "purge"
	}
	return accountDialog(p, rows[0], dialog{title: "Purge this account permanently?", confirmWord: word,
		lines: []string{"This revokes its keys and removes its mail and metadata."}}, admin.API.PurgeAccount,
		func(a admin.Account) result {
			if a.Progress != nil || a.Purge == nil {
				return accountResult("being purged; press enter to see the progress")(a)
			}
			r := accountResult("purged")(a)
			r.lines = append([]string{"removed " + admin.PurgeSummary(a.Purge.PurgeCounts), ""}, a.Remains.Lines()...)
			return r
		})
}
