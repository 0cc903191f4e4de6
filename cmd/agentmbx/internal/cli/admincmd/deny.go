package admincmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func newAdminDeny(e cmdutil.Streams) *cobra.Command {
	list := listDenials(e, &cobra.Command{
		Use:   "list",
		Short: "List denials, newest first",
		Example: `  agentmbx relay admin deny list --json
  agentmbx relay admin deny list --client-id laptop-7`,
	})
	return listDenials(e, cmdutil.NewGroup(&cobra.Command{
		Use:   "deny",
		Short: "List, add and remove denials of hosts and client IDs",
		Long: `List denials, newest first. A denial is a reversible ban on a host or a client ID.
BY shows its source: operator, issuer (pushed by the accounts issuer) or issuer-list
(fetched from the issuer's deny list). Revocations are permanent and are not listed.`,
		Example: `  agentmbx relay admin deny --store-dir ./data
  agentmbx relay admin deny --over --host laptop
  agentmbx relay admin deny add --client-id laptop-7 --for 24h --reason "stolen" --yes
  agentmbx relay admin deny remove 3 --yes`,
	}, list, newAdminDenyAdd(e), newAdminDenyRemove(e)))
}

func listDenials(e cmdutil.Streams, cmd *cobra.Command) *cobra.Command {
	var f admin.DenialFilter
	var host string
	cmd.Flags().BoolVar(&f.All, "over", false, "include expired denials")
	cmdutil.Word.FlagVar(cmd, &host, "host", "", "only denials of this `host`")
	cmdutil.Word.FlagVar(cmd, &f.ClientID, "client-id", "", "only denials of this exact client `ID` (an account's credential)")
	return onRelay(e, cmd).List("after", func(ctx context.Context, svc admin.API, _ []string) (cmdutil.Pager, error) {
		if host != "" {
			h, err := finder(e, svc).FindToDeny(ctx, host)
			if err != nil {
				return nil, err
			}
			f.HostFP = h.Fingerprint
		}
		return cmdutil.List[admin.Denial]{
			One: "denial", Many: "denials",
			Heading: "ID\tHOST\tCLIENT\tBY\tADDED\tUNTIL\tIN FORCE\tREASON",
			Cells: func(d admin.Denial) []string {
				return []string{fmt.Sprint(d.ID), cmp.Or(d.HostFP, "any"), cmp.Or(d.ClientID, "any"), d.Source,
					cmdutil.TimeOrDash(d.AddedAt), cmdutil.TimeOrDash(d.Until), cmdutil.YesNo(d.InForce), d.Reason}
			},
			Page: func(p admin.Paging) (admin.Page[admin.Denial], error) {
				f.Paging = p
				return svc.Denials(ctx, f)
			},
		}, nil
	})
}

func newAdminDenyAdd(e cmdutil.Streams) *cobra.Command {
	var host, clientID string
	cmd := &cobra.Command{
		Use:   "add",
		Short: "Deny access to a host or a client ID",
		Long: `Deny access to a host, or to every host that uses a client ID (an account's
credential). With both flags, the host is denied only when it uses that client ID.
The denial lasts until you remove it, unless you pass --for or --until.

A denied host cannot enrol, push or pull, and its open requests end immediately. It
receives the reason, and its mail stays queued. --host takes a name, a fingerprint or
a key; use one of the last two for a host that has not enrolled yet. For an enrolled
host, prefer "agentmbx relay admin hosts block".`,
		Example: `  agentmbx relay admin deny add --client-id laptop-7 --for 24h --reason "stolen" --yes
  agentmbx relay admin deny add --host 1f3a-09bc-77d0-e214 --reason "flooding" --dry-run`,
		Args: cmdutil.NArgs(0, 0, ""),
	}
	f := cmdutil.BindAction(cmd, true)
	cmd.Flags().Lookup("reason").Usage = "`reason` to record in the relay log and send to denied hosts (required)"
	cmdutil.Word.FlagVar(cmd, &host, "host", "", "deny this `host`")
	cmdutil.Word.FlagVar(cmd, &clientID, "client-id", "", "deny every host that uses this exact client `ID` (an account's credential)")
	end := bindEndTime(cmd, "denial")
	cmdutil.Check(cmd, func([]string) error {
		if host == "" && clientID == "" {
			return errkind.Usage(errors.New("nothing to deny: give --host, --client-id or both"))
		}
		return nil
	})
	return onRelay(e, cmd).Action(f, awaitingBucket(e, f, func(ctx context.Context, svc admin.API, _ []string) (_ *cmdutil.Result, err error) {
		var h admin.Host
		if host != "" {
			if h, err = finder(e, svc).FindToDeny(ctx, host); err != nil {
				return nil, err
			}
		}
		subject := describe.DenialSubject(h, clientID)
		if err := f.Confirm(e, "deny "+subject+" "+untilText(*end, "removed")); err != nil {
			return nil, err
		}
		r, err := svc.Deny(ctx, admin.DenyAction{Action: f.Action(), HostFP: h.Fingerprint, ClientID: clientID, Until: *end, DryRun: f.DryRun})
		text := f.Would("denied", "deny") + " " + subject
		if !r.Changed {
			text = subject + " is already denied"
		}
		return cmdutil.Lines(r, text+", "+describe.Denial(r.Denial)), err
	}))
}

func newAdminDenyRemove(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "remove ID",
		Short:   "Remove a denial",
		Example: `  agentmbx relay admin deny remove 3 --reason "resolved" --yes`,
		Args:    cmdutil.NArgs(1, 1, "the ID of a denial"),
	}
	f := cmdutil.BindAction(cmd, false)
	ids := cmdutil.IDArgs(cmd, "a denial: see agentmbx relay admin deny")
	return onRelay(e, cmd).Action(f, func(ctx context.Context, svc admin.API, _ []string) (*cmdutil.Result, error) {
		id := (*ids)[0]
		if err := f.Confirm(e, fmt.Sprintf("remove denial %d", id)); err != nil {
			return nil, err
		}
		return removeDenials(ctx, svc, f, []admin.Denial{{ID: id}})
	})
}

func removeDenials(ctx context.Context, svc admin.API, f *cmdutil.ActionFlags, denials []admin.Denial) (*cmdutil.Result, error) {
	done, err := workflow.RemoveDenials(ctx, svc, f.Action(), denials, f.DryRun)
	if err != nil && len(done) == 0 {
		return nil, err
	}
	var lines []string
	for _, d := range done {
		lines = append(lines, fmt.Sprintf("%s denial %d of %s", f.Would("removed", "remove"), d.ID, cmp.Or(d.HostFP, d.ClientID, "any")))
	}
	return cmdutil.Lines(unblockOutput{done, f.DryRun}, lines...).StoppedBy(err), nil
}
