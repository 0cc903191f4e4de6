package screens

import (
	"context"
	"slices"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

func newAccounts(filter string) kit.Screen {
	return kit.NewList(kit.ListSpec[admin.Account]{
		Title: "Accounts", Caption: "by name", Empty: "no accounts: only a hosted relay has them",
		Columns: []widget.Column{
			{Title: "ACCOUNT", IsName: true},
			{Title: "STATE", Tone: stateTone},
			{Title: "HOSTS", AlignRight: true},
			{Title: "ITEMS", AlignRight: true},
			{Title: "BYTES", AlignRight: true, Drop: 2},
			{Title: "LAST SEEN", AlignRight: true, Drop: 1},
		},
		ID: func(a admin.Account) string { return a.Name },
		Row: func(e kit.Env, a admin.Account) widget.Row {
			return widget.Row{Faint: a.State == admin.AccountPurged, Alarm: a.State == admin.AccountBlocked || a.State == admin.AccountPurging,
				Cells: []string{a.Name, a.State, humanize.Comma(int64(a.Hosts)), humanize.Comma(a.Items), display.Size(a.Bytes), e.Ago(a.LastSeen)}}
		},
		Fetch: func(e kit.Env, _ kit.Query) kit.Fetch[admin.Account] {
			return func(ctx context.Context, p admin.Paging) (admin.Page[admin.Account], error) {
				return e.Service.Accounts(ctx, admin.AccountFilter{Paging: p})
			}
		},
		Open:    newAccount,
		Actions: accountActions(),
	}, filter)
}

func newAccount(a admin.Account) kit.Screen {
	return kit.NewDetail(kit.DetailSpec[admin.Account]{
		Title: a.Name,
		Fetch: func(ctx context.Context, e kit.Env, _ string) (admin.Account, error) {
			return e.Service.Account(ctx, a.Name)
		},
		Lines: func(e kit.Env, d kit.Detail[admin.Account]) []string {
			facts := kit.Map(describe.AccountFacts(d.Value, e.Describer().Time), func(f [2]string) describe.Fact { return fact(f[0], f[1]) })
			return slices.Concat(e.DrawFacts(facts), []string{""}, widget.WrapLines(describe.RemainsLines(d.Value.Remains), e.Width))
		},
		Actions: accountActions(),
	})
}

func accountActions() []kit.Action[admin.Account] {
	return []kit.Action[admin.Account]{
		{Key: keyBlock, Dialog: blockAccountDialog, Applies: func(a admin.Account) bool { return a.Block == nil }},
		{Key: keyUnblock, Dialog: unblockAccountDialog, Applies: func(a admin.Account) bool { return a.Block != nil && a.Progress == nil }},
		{Key: widget.Bind("purge", "x"), Dialog: purgeAccountDialog, Applies: func(a admin.Account) bool { return a.State != admin.AccountPurged && a.Progress == nil }},
		{Key: widget.Bind("hosts", "e"), Run: func(_ kit.Env, a admin.Account) kit.Effect { return kit.Effect{Jump: "hosts " + a.Name} }},
	}
}

// accountDialog completes d so that confirming it calls change on account a.
func accountDialog(a admin.Account, d kit.Dialog, change func(context.Context, admin.AccountAction) (admin.AccountResult, error), report func(admin.Account) kit.Result) kit.Dialog {
	d.Lines = append([]string{a.Name, display.Plural(a.Hosts, "host") + ", " + display.Plural(a.Items, "item") + " queued", ""}, d.Lines...)
	d.Apply = func(ctx context.Context, action admin.Action, _ kit.Form) (kit.Result, error) {
		r, err := change(ctx, admin.AccountAction{Action: action, Account: a.Name})
		return report(r.Account), err
	}
	return d
}

func accountResult(state string) func(admin.Account) kit.Result {
	return func(a admin.Account) kit.Result { return kit.Result{Text: "account " + a.Name + " is " + state} }
}

func blockAccountDialog(e kit.Env, rows []admin.Account) kit.Dialog {
	d := kit.Dialog{Title: "Block this account?", TakesAccess: true, Reason: blockReason,
		Lines: []string{"Its hosts are refused and new ones cannot enrol until you unblock it. Its mail stays queued."}}
	return accountDialog(rows[0], d, e.Service.BlockAccount, accountResult("blocked"))
}

func unblockAccountDialog(e kit.Env, rows []admin.Account) kit.Dialog {
	d := kit.Dialog{Title: "Unblock this account?", Reason: kit.OptionalReason, Lines: []string{"Its hosts can connect again. Revoked keys stay revoked."}}
	return accountDialog(rows[0], d, e.Service.UnblockAccount, accountResult("unblocked"))
}

func purgeAccountDialog(e kit.Env, rows []admin.Account) kit.Dialog {
	d := kit.Dialog{Title: "Purge this account permanently?", TakesAccess: true, Reason: kit.RequiredReason, ConfirmWord: typeable(rows[0].Name, "purge"),
		Lines: []string{"This revokes its keys and removes its mail and metadata."}}
	return accountDialog(rows[0], d, e.Service.PurgeAccount, func(a admin.Account) kit.Result {
		if a.Progress != nil || a.Purge == nil {
			return accountResult("being purged; press enter to see the progress")(a)
		}
		r := accountResult("purged")(a)
		r.Lines = append([]string{"removed " + describe.PurgeSummary(a.Purge.PurgeCounts), ""}, describe.RemainsLines(a.Remains)...)
		return r
	})
}
