package admincmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func newAdminAccounts(e cmdutil.Streams) *cobra.Command {
	list := listAccounts(e, &cobra.Command{
		Use:     "list",
		Short:   "List accounts with their hosts and mail",
		Example: `  agentmbx relay admin accounts list --text acme --json`,
	})
	return listAccounts(e, cmdutil.NewGroup(&cobra.Command{
		Use:   "accounts",
		Short: "List, block and purge the accounts of a hosted relay",
		Long: `List the accounts of a hosted relay. ACCOUNT is the "account" claim of its hosts'
tokens, and is case-sensitive.`,
		Example: `  agentmbx relay admin accounts
  agentmbx relay admin accounts block acme --reason "unpaid" --yes`,
	}, list, newAccountShow(e), newAccountBlock(e), newAccountUnblock(e), newAccountPurge(e)))
}

func listAccounts(e cmdutil.Streams, cmd *cobra.Command) *cobra.Command {
	var f admin.AccountFilter
	cmd.Flags().StringVar(&f.Text, "text", "", "only accounts whose name contains this `text`")
	return onRelay(e, cmd).List("after", func(ctx context.Context, svc admin.API, _ []string) (cmdutil.Pager, error) {
		return cmdutil.List[admin.Account]{
			One: "account", Many: "accounts",
			Heading: "ACCOUNT\tSTATE\tHOSTS\tITEMS\tBYTES\tLAST SEEN",
			Cells: func(a admin.Account) []string {
				return []string{a.Name, a.State, fmt.Sprint(a.Hosts), fmt.Sprint(a.Items), display.Size(a.Bytes), cmdutil.AgeOrTime(e.Out, a.LastSeen)}
			},
			Page: func(p admin.Paging) (admin.Page[admin.Account], error) {
				f.Paging = p
				return svc.Accounts(ctx, f)
			},
		}, nil
	})
}

// accountArg checks the name here because JSON would replace invalid UTF-8.
func accountArg(cmd *cobra.Command, args []string) error {
	if err := cmdutil.NArgs(1, 1, "the name of an account")(cmd, args); err != nil {
		return err
	}
	return relay.CheckAccount(args[0])
}

func newAccountShow(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "show ACCOUNT",
		Short: "Show an account and any data that remains after a purge",
		Long: `Show an account. After a purge, this lists the backups that may still contain it.
To list its hosts, run "agentmbx relay admin hosts --account ACCOUNT".`,
		Example: `  agentmbx relay admin accounts show acme`,
		Args:    accountArg,
	}
	return onRelay(e, cmd).Report(func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		a, err := svc.Account(ctx, args[0])
		return cmdutil.Render(a, printAccount), err
	})
}

func printAccount(e cmdutil.Streams, a admin.Account) error {
	if err := cmdutil.PrintFields(e.Out, describe.AccountFacts(a, cmdutil.AgeDescriber(e.Out).Time)...); err != nil {
		return err
	}
	return cmdutil.PrintLines(e.Out, describe.RemainsLines(a.Remains)...)
}

// accountCommand completes a command that changes an account. change returns the result
// and its text. A command that takes access away requires a reason.
func accountCommand(e cmdutil.Streams, cmd *cobra.Command, takesAccess bool,
	change func(context.Context, admin.API, *cmdutil.ActionFlags, admin.AccountAction) (admin.AccountResult, []string, error),
) *cobra.Command {
	cmd.Args = accountArg
	f := cmdutil.BindAction(cmd, takesAccess)
	run := func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		r, text, err := change(ctx, svc, f, admin.AccountAction{Action: f.Action(), Account: args[0], DryRun: f.DryRun})
		return cmdutil.Lines(r, text...), err
	}
	if takesAccess {
		run = awaitingBucket(e, f, run)
	}
	return onRelay(e, cmd).Action(f, run)
}

func newAccountBlock(e cmdutil.Streams) *cobra.Command {
	return accountCommand(e, &cobra.Command{
		Use:   "block ACCOUNT",
		Short: "Block every host of an account",
		Long: `Refuse all requests from an account's hosts, end their long polls, and refuse to enrol
new keys for the account. Mail for its hosts is still accepted and queued. The hosts
receive the reason. An account can be blocked before it has a host.`,
		Example: `  agentmbx relay admin accounts block acme --reason "unpaid" --yes`,
	}, true, func(ctx context.Context, svc admin.API, f *cmdutil.ActionFlags, a admin.AccountAction) (r admin.AccountResult, text []string, err error) {
		if err := f.Confirm(e, "block account "+a.Account); err != nil {
			return r, nil, err
		}
		r, err = svc.BlockAccount(ctx, a)
		line := fmt.Sprintf("%s account %s with %s", f.Would("blocked", "block"), a.Account, display.Plural(r.Account.Hosts, "host"))
		if !r.Changed {
			line = fmt.Sprintf("account %s is already blocked", a.Account)
		} else if r.Account.Hosts == 0 {
			line += "; if you expected some, check the spelling and case"
		}
		return r, []string{line}, err
	})
}

func newAccountUnblock(e cmdutil.Streams) *cobra.Command {
	return accountCommand(e, &cobra.Command{
		Use:   "unblock ACCOUNT",
		Short: "Unblock the hosts of an account",
		Long: `Unblock the hosts of an account. A purged account can then enrol new
keys; its old keys stay revoked. The exit code is 4 if the account is not blocked.`,
		Example: `  agentmbx relay admin accounts unblock acme --yes`,
	}, false, func(ctx context.Context, svc admin.API, f *cmdutil.ActionFlags, a admin.AccountAction) (r admin.AccountResult, text []string, err error) {
		if err := f.Confirm(e, "unblock account "+a.Account); err != nil {
			return r, nil, err
		}
		if r, err = svc.UnblockAccount(ctx, a); err == nil && !r.Changed {
			err = errkind.NotFound(fmt.Errorf("account %s is not blocked: see agentmbx relay admin accounts", a.Account))
		}
		return r, []string{f.Would("unblocked", "unblock") + " account " + a.Account}, err
	})
}

func newAccountPurge(e cmdutil.Streams) *cobra.Command {
	return accountCommand(e, &cobra.Command{
		Use:   "purge ACCOUNT",
		Short: "Remove an account's mail and metadata permanently",
		Long: `Block an account, revoke its keys, and remove its metadata and all queued and held
mail to and from its hosts. Senders of undelivered mail get an expiry notice unless
their own queue is full. The output lists what remains, including backups.

Other mail keeps flowing. The relay finishes a purge that was interrupted, and repeats
it after a restore. To confirm, type the account's name or pass --yes.`,
		Example: `  agentmbx relay admin accounts purge acme --reason "account closed" --dry-run
  agentmbx relay admin accounts purge acme --reason "account closed" --yes`,
	}, true, func(ctx context.Context, svc admin.API, f *cmdutil.ActionFlags, a admin.AccountAction) (r admin.AccountResult, text []string, err error) {
		dry := a
		dry.DryRun = true
		if r, err = svc.PurgeAccount(ctx, dry); err != nil {
			return r, nil, err
		}
		if !r.Changed && r.Account.Progress == nil {
			r.DryRun = a.DryRun
			return r, append([]string{"account " + a.Account + " is already purged"}, describe.RemainsLines(r.Account.Remains)...), nil
		}
		plan := fmt.Sprintf("purge account %s: %s", a.Account, describe.PurgeSummary(*r.Plan))
		if a.DryRun {
			return r, append([]string{"would " + plan}, describe.RemainsLines(r.Account.Remains)...), nil
		}
		if err := f.Confirm(e, plan, a.Account); err != nil {
			return r, nil, err
		}
		if r, err = followPurge(ctx, e, svc, a); err != nil {
			return r, nil, err
		}
		line := "purged account " + a.Account
		if p := r.Account.Purge; p != nil {
			line += ": " + describe.PurgeSummary(p.PurgeCounts)
		}
		return r, append([]string{line}, describe.RemainsLines(r.Account.Remains)...), nil
	})
}

// followPurge runs a purge to its end and shows its progress.
func followPurge(ctx context.Context, e cmdutil.Streams, svc admin.API, a admin.AccountAction) (r admin.AccountResult, err error) {
	show, finish := cmdutil.ProgressBar(e, "purge")
	defer finish()
	for calls := 0; ; calls++ {
		r, err = svc.PurgeAccount(ctx, a)
		mayHaveStarted := calls > 0 || admin.Kind(err) == "" // a refusal of the first call changes nothing
		if err != nil && mayHaveStarted {
			return r, fmt.Errorf("%w; a running relay finishes a purge that has started, or you can repeat this command", err)
		}
		p := r.Account.Progress
		if err != nil || p == nil {
			r.Changed = true
			return r, err
		}
		show(fmt.Sprintf("%s, %s removed", p.Stage, display.Plural(p.Sent+p.Received, "item")), int64(p.Step), int64(p.Steps))
	}
}
