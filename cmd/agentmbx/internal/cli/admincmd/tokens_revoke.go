package admincmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/input"
)

func newTokensRevoke(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "revoke NAME",
		Short: "Revoke a named admin token and what it created",
		Long: `Revoke a token. Every replica refuses its next request and ends its open ones.

Its descendants are the tokens that were created with it, with one of those, and so on.
The same transaction revokes them and the open invites of all these tokens, even if the
token has expired or is already revoked. If the token that you are using is a descendant,
it stays, with what it created. To renew a token, pass --keep-descendants.

With --stolen, no descendant stays. The command then lists the hosts that these tokens
admitted and their other changes, which you must review.

If a name has been reused, only the descendants of its current token count. For an
earlier one, give its ID instead of NAME; the command prints that if it matters.`,
		Example: `  agentmbx relay admin tokens revoke oncall --reason "left the team" --yes
  agentmbx relay admin tokens revoke owner --keep-descendants --reason renewed --yes
  agentmbx relay admin tokens revoke owner --stolen --dry-run`,
		Args: cmdutil.NArgs(1, 1, "the name of a token"),
	}
	f := cmdutil.BindAction(cmd, false)
	stolen := cmd.Flags().Bool("stolen", false, "revoke all its descendants, including your own token, and list what they did")
	keep := cmd.Flags().Bool("keep-descendants", false, "keep the tokens and invites that it created, as in a renewal")
	cmd.MarkFlagsMutuallyExclusive("stolen", "keep-descendants")
	run := func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		return revokeToken(ctx, e, svc, f, admin.RevokeTokenAction{Action: f.Action(), Name: input.Trim(args[0]), Stolen: *stolen, KeepDescendants: *keep})
	}
	return onRelay(e, cmd).Action(f, func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		if runsWithoutBucket(ctx, svc) { // a caller that revokes its own token cannot ask afterwards
			return run(ctx, svc, args)
		}
		return awaitingBucket(e, f, run)(ctx, svc, args)
	})
}

// revokeToken makes a dry run, and asks for confirmation if that would change anything.
func revokeToken(ctx context.Context, e cmdutil.Streams, svc admin.API, f *cmdutil.ActionFlags, a admin.RevokeTokenAction) (*cmdutil.Result, error) {
	a.DryRun = true
	r, err := svc.RevokeToken(ctx, a)
	if err != nil {
		return nil, err
	}
	if warning := describe.OwnTokenWarning(r); warning != "" {
		fmt.Fprintln(e.Err, warning)
	}
	what := fmt.Sprintf(" the token %s with %s access (last used: %s)", r.Name, r.Permission(), timeOrNever(r.LastUsedAt))
	if r.Changed && !f.DryRun {
		if !f.Yes { // otherwise the result says what stays
			for _, line := range slices.Concat(describe.Survivors(r, a), describe.Namesakes(r, a)) {
				e.Advise(line)
			}
		}
		if err := f.Confirm(e, "revoke"+what+describeRevokedWith(r)); err != nil {
			return nil, err
		}
		a.DryRun = false
		if r, err = svc.RevokeToken(ctx, a); err != nil {
			return nil, err
		}
	}
	r.DryRun = f.DryRun
	headline := f.Would("revoked", "revoke") + what
	if !r.Changed {
		headline = "the token " + r.Name + " is already revoked"
	}
	return cmdutil.Advice(r, append([]string{headline}, describe.RevokedToken(r, a)...)...), nil
}

// describeRevokedWith completes the plan with what ends together with the token.
func describeRevokedWith(r admin.TokenResult) (text string) {
	tokens, invites := describe.EndedWith(r)
	for _, name := range tokens {
		text += ", the token " + name
	}
	for _, id := range invites {
		text += ", the invite " + id
	}
	return text
}
