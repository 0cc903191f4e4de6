package admincmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
)

func newAdminTokens(e cmdutil.Streams) *cobra.Command {
	list := listTokens(e, &cobra.Command{
		Use:     "list",
		Short:   "List named admin tokens, newest first",
		Example: `  agentmbx relay admin tokens list --json`,
	})
	return listTokens(e, cmdutil.NewGroup(&cobra.Command{
		Use:   "tokens",
		Short: "List, create and revoke named admin tokens",
		Long: `A named token gives one operator or program access to the admin API at MBX_ADMIN_LISTEN.
The relay log records its name. Its state is active, expired or revoked. Tokens that
are configured by a setting are not listed.`,
		Example: `  agentmbx relay admin tokens create oncall --read-only --out oncall.token
  agentmbx relay admin tokens
  agentmbx relay admin tokens revoke oncall`,
	}, list, newTokensCreate(e), newTokensRevoke(e)))
}

func listTokens(e cmdutil.Streams, cmd *cobra.Command) *cobra.Command {
	return onRelay(e, cmd).List("after", func(ctx context.Context, svc admin.API, _ []string) (cmdutil.Pager, error) {
		return cmdutil.List[relay.AdminToken]{
			One: "token", Many: "tokens",
			Heading: "NAME\tACCESS\tSTATE\tEXPIRES\tLAST USED\tCREATED BY",
			Cells: func(t relay.AdminToken) []string {
				return []string{t.Name, t.Permission(), t.State, timeOrNever(t.ExpiresAt), cmdutil.AgeOnTerminal(e.Out, t.LastUsedAt, timeOrNever), t.CreatedBy}
			},
			Page: func(p admin.Paging) (admin.Page[relay.AdminToken], error) { return svc.Tokens(ctx, p) },
		}, nil
	})
}

func timeOrNever(t time.Time) string {
	if t.IsZero() {
		return "never"
	}
	return cmdutil.TimeOrDash(t)
}

func newTokensCreate(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a named admin token",
		Long: `Create a token, and print it or write it to a new private file. The relay stores only a
hash, so it cannot be shown again. Without --read-only or --backups, it allows every admin
action, including the creation of further tokens. A token that was created for 14 days or
less cannot create one that outlives it.

--backups is for cron. Such a token is read-only, but may also take a regular backup, and
download or drill a backup that the relay lists. It may not name another file on the relay,
use options such as --plain, or download an unencrypted backup of a relay that encrypts.`,
		Example: `  agentmbx relay admin tokens create oncall --read-only --expires 30d --out oncall.token
  agentmbx relay admin tokens create cron --backups --expires 1y --out cron.token
  agentmbx relay admin tokens create deploy --expires never --json`,
		Args: cmdutil.NArgs(1, 1, "a name for the token"),
	}
	f := cmdutil.BindAction(cmd, false)
	cmd.Flags().Lookup("yes").Usage = "has no effect: this command does not ask for confirmation"
	var a admin.CreateTokenAction
	readOnly := cmd.Flags().Bool("read-only", false, "allow no changes and no backup downloads")
	backups := cmd.Flags().Bool("backups", false, "allow reads, and taking, downloading and drilling backups")
	expires := cmdutil.Word.Flag(cmd, "expires", "90d", "`duration` after which it expires, or a date, or never")
	file := cmdutil.File.Flag(cmd, "out", "", "new `file` for the token, instead of standard output")
	cmdutil.Check(cmd, func(args []string) (err error) {
		a, err = workflow.ParseToken(args[0], *expires, time.Now())
		a.Action, a.ReadOnly, a.Backups, a.DryRun = f.Action(), *readOnly, *backups, f.DryRun
		return cmdutil.BadFlag(err)
	})
	cmdutil.WarnOfMinutes(cmd, "expires")
	return onRelay(e, cmd).Action(f, func(ctx context.Context, svc admin.API, _ []string) (*cmdutil.Result, error) {
		toFile := *file != "" && *file != "-"
		if toFile {
			if err := checkTokenFile(*file); err != nil {
				return nil, err
			}
		}
		r, err := svc.CreateToken(ctx, a)
		text := fmt.Sprintf("%s the token %s with %s access (expires: %s)", f.Would("created", "create"), r.Name, r.Permission(), timeOrNever(r.ExpiresAt))
		if err != nil || f.DryRun {
			return cmdutil.Lines(r, text), err
		}
		const advice = "Its holder connects with: agentmbx relay context add RELAY --url ADMIN_URL --token-file FILE"
		if !toFile {
			if !f.JSON {
				fmt.Fprintf(e.Err, "%s\nIt is shown only once: keep it in a file with mode 0600.\n%s\n", cmdutil.Printable(text), advice)
			}
			return cmdutil.Lines(r, r.Token), nil
		}
		if err := saveToken(*file, r.Token); err != nil {
			a.Reason = "its file could not be written"
			// This frees the name. The new token has no descendants, but an ancestor of the same name may have.
			_, revokeErr := svc.RevokeToken(ctx, admin.RevokeTokenAction{Action: a.Action, Name: r.Name, KeepDescendants: true})
			return nil, errors.Join(err, revokeErr)
		}
		r.Token = ""
		return cmdutil.Lines(r, text+" in "+*file, advice), nil
	})
}
