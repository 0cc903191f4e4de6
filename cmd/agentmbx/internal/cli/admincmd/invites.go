package admincmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func newAdminInvites(e cmdutil.Streams) *cobra.Command {
	list := &cobra.Command{
		Use:     "list",
		Short:   "List invites, newest first",
		Example: `  agentmbx relay admin invites list --json`,
	}
	cmd := cmdutil.NewGroup(&cobra.Command{
		Use:   "invites",
		Short: "List, create and revoke invites",
		Long: `An invite lets hosts enrol without waiting for approval on a relay that has
MBX_RELAY_AUTHORITY=approval. Its state is open, spent, expired, revoked or closed.
A restore closes an invite if its latest uses may have been lost.`,
		Example: `  agentmbx relay admin invites --store-dir ./data
  agentmbx relay admin invites create --uses 3 --expires 7d --reason "CI runners"`,
	}, list, newInvitesCreate(e), newInvitesRevoke(e))
	listInvites(e, cmd)
	listInvites(e, list)
	return cmd
}

func listInvites(e cmdutil.Streams, cmd *cobra.Command) {
	listCommand(e, cmd, "after", nil, func(ctx context.Context, svc admin.Service) (cmdutil.List[relay.Invite], error) {
		reader, err := admin.Reading[admin.ApprovalReader](svc)
		return cmdutil.List[relay.Invite]{
			One: "invite", Many: "invites",
			Heading: "ID\tSTATE\tUSES\tEXPIRES\tREASON",
			Cells: func(i relay.Invite) []string {
				return []string{i.ID, i.State, fmt.Sprintf("%d/%d", i.Uses, i.MaxUses), cmdutil.TimeOr(i.ExpiresAt), cmp.Or(i.Reason, "-")}
			},
			Page: func(p admin.Paging) (admin.Page[relay.Invite], error) { return reader.Invites(ctx, p) },
		}, cmdutil.AdminError(err)
	})
}

func newInvitesCreate(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "create",
		Short: "Create an invite and print its token",
		Long: `Create an invite and print its token on standard output. The relay stores only a hash,
so the token cannot be shown again. Anyone who has it can enrol a host until it is
spent, expires or is revoked.`,
		Example: `  agentmbx relay admin invites create --reason "Ann's laptop"
  agentmbx relay admin invites create --uses 10 --expires 7d --reason "CI runners" > invite.txt`,
		Args: cmdutil.NoArgs,
	}
	at := connect.Bind(cmd)
	f := cmdutil.BindAction(cmd, false)
	cmd.Flags().Lookup("yes").Usage = "has no effect: this command does not ask for confirmation"
	uses := cmd.Flags().String("uses", "1", "`number` of hosts that may enrol with it")
	expires := cmd.Flags().String("expires", "24h", "`duration` after which it expires, such as 30m or 7d")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		n, err := input.Int(*uses)
		if err != nil || n < 1 || n > relay.MaxInviteUses {
			return cmdutil.BadValue("--uses", *uses, fmt.Errorf("expected a number from 1 to %d", relay.MaxInviteUses))
		}
		life, err := cmdutil.Duration("--expires", *expires, false)
		if err != nil {
			return err
		}
		if life < time.Second || life > relay.MaxInviteLife {
			return cmdutil.BadValue("--expires", *expires, errors.New("expected 1s to 365d"))
		}
		return withApproval(cmd.Context(), e, at, func(w admin.ApprovalWriter) error {
			r, err := w.CreateInvite(cmd.Context(), admin.CreateInviteAction{Action: f.Action(), Uses: int(n), ExpiresIn: int64(life / time.Second), DryRun: f.DryRun})
			if err != nil {
				return err
			}
			terms := fmt.Sprintf("for %s, until %s", display.Plural(r.Invite.MaxUses, "host"), cmdutil.TimeOr(r.Invite.ExpiresAt))
			switch {
			case f.JSON:
				return cmdutil.PrintJSON(e.Out, r)
			case f.DryRun:
				_, err = fmt.Fprintln(e.Out, "would create an invite", terms)
				return err
			}
			fmt.Fprintf(e.Err, "created invite %s %s\nThe token is shown only once. On the host, run this and paste it:\n  agentmbx relay set URL --key KEY --invite -\nKEY is the relay key that agentmbx relay status shows.\n", cmdutil.Printable(r.Invite.ID), terms)
			_, err = fmt.Fprintln(e.Out, cmdutil.Printable(r.Token))
			return err
		})
	}
	return cmd
}

func newInvitesRevoke(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "revoke ID",
		Short: "Revoke an invite",
		Long: `Revoke an invite, given by its ID or its token. Hosts that enrolled with it stay
enrolled; "agentmbx relay admin log --op invite-use" lists them.`,
		Example: `  agentmbx relay admin invites revoke 3f9a1c07be52 --reason "posted in chat" --yes`,
		Args:    cmdutil.NArgs(1, 1, "the ID of an invite"),
	}
	at := connect.Bind(cmd)
	f := cmdutil.BindAction(cmd, true)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		a := admin.RevokeInviteAction{Action: f.Action(), ID: input.Trim(args[0]), DryRun: true}
		if invite, err := wire.ParseInvite(a.ID); err == nil {
			a.ID = invite.ID()
		}
		return withApproval(cmd.Context(), e, at, func(w admin.ApprovalWriter) error {
			r, err := w.RevokeInvite(cmd.Context(), a)
			if err == nil && !f.DryRun {
				fmt.Fprintf(e.Err, "revoke invite %s%s\n", cmdutil.Printable(r.Invite.ID), f.Because())
				if err := f.Agreed(e); err != nil {
					return err
				}
				a.DryRun = false
				r, err = w.RevokeInvite(cmd.Context(), a)
			}
			if err != nil {
				return err
			}
			if f.JSON {
				return cmdutil.PrintJSON(e.Out, r)
			}
			text := fmt.Sprintf("%s invite %s, used by %s", f.Would("revoked", "revoke"), r.Invite.ID, display.Plural(r.Invite.Uses, "host"))
			if !r.Changed {
				text = fmt.Sprintf("invite %s is already revoked", r.Invite.ID)
			}
			_, err = fmt.Fprintln(e.Out, cmdutil.Printable(text))
			return err
		})
	}
	return cmd
}
