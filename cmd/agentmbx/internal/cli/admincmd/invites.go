package admincmd

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func newAdminInvites(e cmdutil.Streams) *cobra.Command {
	list := listInvites(e, &cobra.Command{
		Use:     "list",
		Short:   "List invites, newest first",
		Example: `  agentmbx relay admin invites list --json`,
	})
	return listInvites(e, cmdutil.NewGroup(&cobra.Command{
		Use:   "invites",
		Short: "List, create and revoke invites",
		Long: `An invite lets hosts enrol without waiting for approval on a relay that has
MBX_RELAY_AUTHORITY=approval. Its state is open, spent, expired, revoked or closed.
A recovery from the bucket keeps the open invites for several uses or for jobs, unless it is degraded.
Otherwise a restore closes an invite if its latest uses may have been lost.`,
		Example: `  agentmbx relay admin invites --store-dir ./data
  agentmbx relay admin invites create --uses 3 --expires 7d --reason "new laptops"`,
	}, list, newInvitesCreate(e), newInvitesRevoke(e)))
}

func listInvites(e cmdutil.Streams, cmd *cobra.Command) *cobra.Command {
	return onRelay(e, cmd).List("after", func(ctx context.Context, svc admin.API, _ []string) (cmdutil.Pager, error) {
		return cmdutil.List[relay.Invite]{
			One: "invite", Many: "invites",
			Heading: "ID\tSTATE\tUSES\tEXPIRES\tCREATED BY\tREASON",
			Cells: func(i relay.Invite) []string {
				return []string{i.ID, i.State, describe.InviteUses(i), cmdutil.TimeOrDash(i.ExpiresAt), i.Actor, cmp.Or(i.Reason, "-")}
			},
			Page: func(p admin.Paging) (admin.Page[relay.Invite], error) { return svc.Invites(ctx, p) },
		}, nil
	})
}

func newInvitesCreate(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "create",
		Short: "Create an invite and print its link or token",
		Long: `Create an invite and print it on standard output. The relay stores only a hash, so it
cannot be shown again. Anyone who has it can enrol a host until it is spent, expires or
is revoked.

A terminal shows a link for agentmbx join, if the relay has MBX_RELAY_PUBLIC_URL. A pipe
or file gets the token for agentmbx relay set, unless you give --link or the relay has
MBX_RELAY_INVITE_LINKS, which agentmbx relay init sets except on Railway.

With --jobs, the invite is for the link that agentmbx pair --jobs creates. It admits any
number of CI jobs, each for at most a day, and no other host. It lasts a year by default.`,
		Example: `  agentmbx relay admin invites create --reason "Ann's laptop"
  agentmbx relay admin invites create --uses 10 --expires 7d --reason "new laptops" --link > invite.txt
  agentmbx relay admin invites create --jobs --reason "nightly pipeline" > invite.txt`,
		Args: cmdutil.NoArgs,
	}
	f := cmdutil.BindAction(cmd, false)
	cmd.Flags().Lookup("yes").Usage = "has no effect: this command does not ask for confirmation"
	uses := cmdutil.Word.Flag(cmd, "uses", "1", "`number` of hosts that may enrol with it")
	expires := cmdutil.Word.Flag(cmd, "expires", "24h", "`duration` after which it expires, such as 30m or 7d, or a date")
	jobs := cmd.Flags().Bool("jobs", false, "admit any number of CI jobs, and no other host; --expires is then 365d by default")
	cmd.MarkFlagsMutuallyExclusive("jobs", "uses")
	link := cmd.Flags().Bool("link", false, "print the link, or with --link=false the token")
	var a admin.CreateInviteAction
	cmdutil.Check(cmd, func([]string) (err error) {
		switch {
		case !*jobs:
			a, err = workflow.ParseInvite(*uses, *expires, time.Now())
		case cmd.Flags().Changed("expires"):
			a, err = workflow.ParseJobInvite(*expires, time.Now())
		default:
			a.Jobs = true
		}
		a.Action, a.DryRun = f.Action(), f.DryRun
		return cmdutil.BadFlag(err)
	})
	cmdutil.WarnOfMinutes(cmd, "expires")
	return onRelay(e, cmd).Action(f, func(ctx context.Context, svc admin.API, _ []string) (*cmdutil.Result, error) {
		warnUnlessApproval(ctx, e, svc)
		r, err := svc.CreateInvite(ctx, a)
		if err != nil {
			return nil, err
		}
		admits := display.Plural(r.Invite.MaxUses, "host")
		if r.Invite.Jobs {
			admits = "jobs"
		}
		terms := fmt.Sprintf("for %s, until %s", admits, cmdutil.TimeOrDash(r.Invite.ExpiresAt))
		if f.DryRun {
			return cmdutil.Lines(r, "would create an invite "+terms), nil
		}
		if !cmd.Flags().Changed("link") {
			*link = r.PreferLink || cmdutil.IsTerminal(e.Out)
		}
		secret, advice := describe.NewInvite(r, *link)
		if r.Link != "" && !*link && !r.Invite.Jobs {
			advice = append(advice, "To get a link for agentmbx join instead, add --link.")
		}
		if !f.JSON {
			fmt.Fprintf(e.Err, "created invite %s %s\n%s\n", cmdutil.Printable(r.Invite.ID), terms, strings.Join(e.SuggestAll(advice), "\n"))
		}
		return cmdutil.Lines(r, secret), nil
	})
}

func newInvitesRevoke(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "revoke ID",
		Short: "Revoke an invite",
		Long: `Revoke an invite, given by its ID, token or link. Hosts that enrolled with it stay
enrolled; "agentmbx relay admin log --op invite-use" lists them. Jobs stay enrolled until
their deadlines, and are not in that log.`,
		Example: `  agentmbx relay admin invites revoke 3f9a1c07be52 --reason "posted in chat" --yes`,
		Args:    cmdutil.NArgs(1, 1, "the ID of an invite"),
	}
	f := cmdutil.BindAction(cmd, true)
	return onRelay(e, cmd).Action(f, awaitingBucket(e, f, func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		warnUnlessApproval(ctx, e, svc)
		a := admin.RevokeInviteAction{Action: f.Action(), ID: input.Trim(args[0]), DryRun: true}
		if invite, err := wire.ParseInvite(a.ID); err == nil {
			a.ID = invite.ID()
		} else if link, err := wire.ParseLink(a.ID); err == nil && link.Invite != nil {
			a.ID = link.Invite.ID()
		}
		r, err := svc.RevokeInvite(ctx, a)
		if err == nil && !f.DryRun {
			if err := f.Confirm(e, "revoke invite "+r.Invite.ID); err != nil {
				return nil, err
			}
			a.DryRun = false
			r, err = svc.RevokeInvite(ctx, a)
		}
		text := fmt.Sprintf("%s invite %s, used by %s", f.Would("revoked", "revoke"), r.Invite.ID, display.Plural(r.Invite.Uses, "host"))
		if r.Invite.Jobs {
			text = fmt.Sprintf("%s invite %s for jobs", f.Would("revoked", "revoke"), r.Invite.ID)
		}
		if !r.Changed {
			text = fmt.Sprintf("invite %s is already revoked", r.Invite.ID)
		}
		return cmdutil.Lines(r, text), err
	}))
}
