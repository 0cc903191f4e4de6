package admincmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/input"
)

func newAdminMove(e cmdutil.Streams) *cobra.Command {
	cmd := cmdutil.NewGroup(&cobra.Command{
		Use:   "move",
		Short: "Show, announce or withdraw a new URL for this relay",
		Long: `Show the URL that this relay announces. Hosts switch to it once the relay proves its key
there and their requests work, so keep the old URL working until "hosts --not-moved" lists
nobody. If a host does not switch, run "agentmbx relay set URL" on it.`,
		Example: `  agentmbx relay admin move announce https://relay.example.org --reason "new domain"
  agentmbx relay admin move --json`,
	}, newSetMove(e, false, &cobra.Command{
		Use:   "announce URL",
		Short: "Tell hosts to switch to a new URL",
		Long: `Tell hosts to switch to a new URL. The relay first requests that URL, also with --dry-run,
and warns if it does not reach itself there. You can still announce it.`,
		Example: `  agentmbx relay admin move announce https://relay.example.org --reason "new domain" --yes`,
		Args:    cmdutil.NArgs(1, 1, "the new URL"),
	}), newSetMove(e, true, &cobra.Command{
		Use:     "withdraw",
		Short:   "Stop announcing a new URL",
		Example: `  agentmbx relay admin move withdraw --yes`,
	}))
	return onRelay(e, cmd).Report(func(ctx context.Context, svc admin.API, _ []string) (*cmdutil.Result, error) {
		s, err := svc.Status(ctx)
		return cmdutil.Lines(map[string]any{"move": s.Move}, describe.Move(s.Move)), err
	})
}

func newSetMove(e cmdutil.Streams, withdraw bool, cmd *cobra.Command) *cobra.Command {
	f := cmdutil.BindAction(cmd, !withdraw)
	return onRelay(e, cmd).Action(f, func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		a := admin.MoveAction{Action: f.Action(), Withdraw: withdraw, DryRun: true}
		if !withdraw {
			a.URL = input.Trim(args[0])
		}
		r, err := svc.SetMove(ctx, a)
		r.DryRun = f.DryRun
		if err != nil || !r.Changed {
			return cmdutil.Lines(r, "nothing to change"), err
		}
		past, verb, what := "withdrew", "withdraw", " the announcement; hosts that have switched keep the new URL"
		if !withdraw {
			past, verb, what = "announced", "announce", " "+r.Move.URL+"; hosts switch to it once their requests work there"
		}
		planned := r.Warning
		printMoveWarning(e, planned)
		if err := f.Confirm(e, verb+what); err != nil {
			return nil, err
		}
		if !f.DryRun {
			a.DryRun = false
			r, err = svc.SetMove(ctx, a)
		}
		if planned == "" {
			printMoveWarning(e, r.Warning)
		}
		return cmdutil.Lines(r, f.Would(past, verb)+what), err
	})
}

func printMoveWarning(e cmdutil.Streams, warning string) {
	if warning != "" {
		e.Advise("warning: " + cmdutil.Printable(warning))
	}
}
