package admincmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func newAdminQuotas(e cmdutil.Streams) *cobra.Command {
	list := listQuotas(e, &cobra.Command{
		Use:   "list [HOST]",
		Short: "List the quotas and their usage, or show those of one host or account",
		Example: `  agentmbx relay admin quotas list laptop
  agentmbx relay admin quotas list --account acme --json`,
		Args:       cmdutil.NArgs(0, 1, "the name, fingerprint or key of a host"),
		SuggestFor: []string{"show", "get"},
	})
	group := cmdutil.NewGroup(&cobra.Command{
		Use:   "quotas",
		Short: "List and change how much mail may be queued for a host or account",
		Long: `List the default limits, the hosts and accounts that have their own quota, and
the queues that are nearly full, with their usage.`,
		Example: `  agentmbx relay admin quotas
  agentmbx relay admin quotas set laptop --items 50000 --bytes 200MiB --reason "away for a month" --yes
  agentmbx relay admin quotas unset laptop --yes`,
	}, list, newQuotasSet(e), newQuotasUnset(e))
	return listQuotas(e, group)
}

// quotaSubject resolves the HOST argument or the --account flag. It also returns a name
// for messages.
func quotaSubject(ctx context.Context, e cmdutil.Streams, svc admin.API, args []string, account string) (s relay.QuotaSubject, name string, err error) {
	if len(args) == 0 {
		return relay.QuotaSubject{Account: account}, "account " + cmdutil.Printable(account), nil
	}
	if strings.TrimSpace(args[0]) == "" {
		return s, "", errkind.Usage(errors.New("HOST is empty: give a name, a fingerprint or a key"))
	}
	h, err := findKeyToChange(ctx, e, svc, args[0])
	if errors.Is(err, errkind.ErrNotFound) {
		err = fmt.Errorf("%w; for an account, use --account", err)
	}
	return relay.QuotaSubject{Host: h.Key}, "host " + cmdutil.Printable(args[0]), err
}

// bindQuotaSubject adds --account, and checks that it is not combined with HOST.
func bindQuotaSubject(cmd *cobra.Command, required bool) (account *string) {
	account = cmdutil.Word.Flag(cmd, "account", "", "select this `account` instead of a host")
	cmdutil.Check(cmd, func(args []string) error {
		hasBoth := len(args) > 0 && *account != ""
		isMissing := required && len(args) == 0 && *account == ""
		if hasBoth || isMissing {
			return errkind.Usage(fmt.Errorf("give either a HOST or --account: see %s -h", cmd.CommandPath()))
		}
		return nil
	})
	return account
}

func listQuotas(e cmdutil.Streams, cmd *cobra.Command) *cobra.Command {
	account := bindQuotaSubject(cmd, false)
	return onRelay(e, cmd).Report(func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		subject, _, err := quotaSubject(ctx, e, svc, args, *account)
		if err != nil {
			return nil, err
		}
		q, err := svc.Quotas(ctx, subject)
		return cmdutil.Render(q, printQuotas), err
	})
}

func printQuotas(e cmdutil.Streams, q admin.Quotas) error {
	err := cmdutil.PrintFields(e.Out, [2]string{"default per host", admin.QuotaText(q.Defaults.Host)},
		[2]string{"  from one sender", admin.QuotaText(q.Defaults.Sender)}, [2]string{"default per account", admin.QuotaText(q.Defaults.Account) + describe.AndHosts(q.Defaults.AccountHosts)})
	if err != nil {
		return err
	}
	if len(q.Items) == 0 {
		_, err := fmt.Fprintln(e.Err, "no quota is set, and no queue is nearly full")
		return err
	}
	columns := []string{"kind", "name", "fingerprint", "items", "bytes", "used"}
	if slices.ContainsFunc(q.Items, func(u relay.QuotaUsage) bool { return u.Hosts.Limit > 0 }) {
		columns = append(columns, "hosts")
	}
	err = cmdutil.PrintTable(e.Out, "\n"+strings.ToUpper(strings.Join(columns, "\t")), q.Items, func(u relay.QuotaUsage) []string {
		return describe.Quota(u).Values(columns...)
	})
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(e.Err, "* marks a limit set with \"quotas set\"")
	return err
}

func newQuotasSet(e cmdutil.Streams) *cobra.Command {
	var items, size, hosts string
	cmd := &cobra.Command{
		Use:   "set [HOST]",
		Short: "Set the quota of a host or an account",
		Long: `Set the quota of a host or an account, above or below the default. It applies from
the next push and follows a key rotation. A limit that you omit stays as it is.

Lowering a quota drops nothing: new mail is rejected until the queue has drained.
Raising a host's quota raises each sender's share of its queue in proportion. Mail
must fit both the host's quota and its account's.

An account at its limit of hosts keeps those that it has, and cannot add another.`,
		Example: `  agentmbx relay admin quotas set laptop --items 50000 --bytes 200MiB --reason "away for a month" --yes
  agentmbx relay admin quotas set --account acme --bytes 1GB --hosts 20 --reason "paid plan" --dry-run`,
	}
	cmdutil.Word.FlagVar(cmd, &items, "items", "", "the maximum `number` of queued items")
	cmdutil.Word.FlagVar(cmd, &size, "bytes", "", "the maximum `size` of the queued items, such as 200MB")
	cmdutil.Word.FlagVar(cmd, &hosts, "hosts", "", "the maximum `number` of hosts in the account")
	return changeQuota(e, cmd, true, func() (q admin.SetQuotaAction, err error) {
		if items == "" && size == "" && hosts == "" {
			return q, errkind.Usage(errors.New("no limit was given: add --items, --bytes or both, or --hosts for an account"))
		}
		q, err = workflow.ParseLimits(items, size, hosts)
		return q, cmdutil.BadFlag(err)
	})
}

func newQuotasUnset(e cmdutil.Streams) *cobra.Command {
	return changeQuota(e, &cobra.Command{
		Use:   "unset [HOST]",
		Short: "Return a host or an account to the default limits",
		Example: `  agentmbx relay admin quotas unset laptop --yes
  agentmbx relay admin quotas unset --account acme --reason "plan ended" --dry-run`,
	}, false, func() (admin.SetQuotaAction, error) { return admin.SetQuotaAction{}, nil })
}

// changeQuota completes the command "set" or "unset".
func changeQuota(e cmdutil.Streams, cmd *cobra.Command, set bool, parseLimits func() (admin.SetQuotaAction, error)) *cobra.Command {
	cmd.Args = cmdutil.NArgs(0, 1, "the name, fingerprint or key of a host")
	f := cmdutil.BindAction(cmd, set)
	account := bindQuotaSubject(cmd, true)
	var limits admin.SetQuotaAction
	cmdutil.Check(cmd, func([]string) (err error) {
		limits, err = parseLimits()
		if limits.Hosts > 0 && *account == "" {
			return errkind.Usage(errors.New("--hosts limits an account: give --account instead of a HOST"))
		}
		return err
	})
	return onRelay(e, cmd).Action(f, func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		subject, name, err := quotaSubject(ctx, e, svc, args, *account)
		if err != nil {
			return nil, err
		}
		if err := f.Confirm(e, cmd.Name()+" the quota of "+name+limitsText(limits)); err != nil {
			return nil, err
		}
		a := admin.QuotaAction{Action: f.Action(), QuotaSubject: subject, DryRun: f.DryRun}
		var r admin.QuotaResult
		if set {
			limits.QuotaAction = a
			r, err = svc.SetQuota(ctx, limits)
		} else {
			r, err = svc.UnsetQuota(ctx, a)
		}
		return cmdutil.Render(r, func(e cmdutil.Streams, r admin.QuotaResult) error {
			return printQuotaResult(e, f.Would(cmd.Name(), cmd.Name()), r)
		}), err
	})
}

// limitsText describes the limits that were given, for the confirmation.
func limitsText(q admin.SetQuotaAction) string {
	var given []string
	if q.Items > 0 {
		given = append(given, display.Plural(q.Items, "item"))
	}
	if q.Bytes > 0 {
		given = append(given, display.Size(q.Bytes))
	}
	if q.Hosts > 0 {
		given = append(given, display.Plural(q.Hosts, "host"))
	}
	if len(given) == 0 {
		return ""
	}
	return " to " + strings.Join(given, " and ")
}

func printQuotaResult(e cmdutil.Streams, verb string, r admin.QuotaResult) error {
	u := r.Quota
	headline := fmt.Sprintf("%s the quota of %s", verb, u.Name())
	if !r.Changed {
		headline = "the quota of " + u.Name() + " is unchanged"
	}
	if _, err := fmt.Fprintln(e.Out, cmdutil.Printable(headline)); err != nil {
		return err
	}
	err := cmdutil.PrintFacts(e.Out, slices.DeleteFunc(describe.Quota(u), func(f describe.Fact) bool {
		return slices.Contains([]string{"kind", "name", "fingerprint"}, f.Label) // the headline has them
	}))
	for _, warning := range r.Warnings {
		e.Advise("warning: " + cmdutil.Printable(warning))
	}
	return err
}
