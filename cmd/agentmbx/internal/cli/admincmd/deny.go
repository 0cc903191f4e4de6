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
)

func newAdminDeny(e cmdutil.Streams) *cobra.Command {
	cmd := cmdutil.NewGroup(&cobra.Command{
		Use:   "deny",
		Short: "List, add and remove denials of hosts and client IDs",
		Long: `List denials, newest first. A denial is a reversible ban on a host or a client ID.
BY shows its source: operator, issuer (pushed by the accounts issuer) or issuer-list
(fetched from the issuer's deny list). Revocations are permanent and are not listed.`,
		Example: `  agentmbx relay admin deny --store-dir ./data
  agentmbx relay admin deny --over --host laptop
  agentmbx relay admin deny add --client-id laptop-7 --for 24h --reason "stolen" --yes
  agentmbx relay admin deny remove 3 --yes`,
	}, newAdminDenyList(e), newAdminDenyAdd(e), newAdminDenyRemove(e))
	listDenials(e, cmd)
	return cmd
}

func newAdminDenyList(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List denials, newest first",
		Example: `  agentmbx relay admin deny list --json
  agentmbx relay admin deny list --client-id laptop-7`,
	}
	listDenials(e, cmd)
	return cmd
}

// listDenials makes cmd list them.
func listDenials(e cmdutil.Streams, cmd *cobra.Command) {
	var f admin.DenialFilter
	var host string
	cmd.Flags().BoolVar(&f.All, "over", false, "include expired denials")
	cmd.Flags().StringVar(&host, "host", "", "only denials of this `host`")
	cmd.Flags().StringVar(&f.ClientID, "client-id", "", "only denials of this exact client `ID` (an account's credential)")
	listCommand(e, cmd, "after", nil, func(ctx context.Context, svc admin.Service) (l cmdutil.List[admin.Denial], err error) {
		if host != "" {
			h, err := findRefused(ctx, svc, host)
			if err != nil {
				return l, err
			}
			f.HostFP = h.Fingerprint
		}
		return cmdutil.List[admin.Denial]{
			One: "denial", Many: "denials",
			Heading: "ID\tHOST\tCLIENT\tBY\tADDED\tUNTIL\tIN FORCE\tREASON",
			Cells: func(d admin.Denial) []string {
				return []string{fmt.Sprint(d.ID), cmp.Or(d.HostFP, "any"), cmp.Or(d.ClientID, "any"), d.Source,
					cmdutil.TimeOr(d.AddedAt), cmdutil.TimeOr(d.Until), cmdutil.YesNo(d.InForce), d.Reason}
			},
			Page: func(p admin.Paging) (admin.Page[admin.Denial], error) {
				f.Paging = p
				return svc.Denials(ctx, f)
			},
		}, nil
	})
}

func newAdminDenyAdd(e cmdutil.Streams) *cobra.Command {
	var host, clientID, forSpan, until string
	cmd := &cobra.Command{
		Use:   "add",
		Short: "Deny access to a host or a client ID",
		Long: `Deny access to a host, or to every host that uses a client ID (an account's
credential). With both flags, the host is denied only when it uses that client ID.
The denial lasts until you remove it, unless you pass --for or --until.

A denied host cannot enrol, push or pull, and its open requests end immediately. It
receives the reason, and its mail stays queued. --host takes a name, a fingerprint or
a key; use one of the last two for a host that has not enrolled yet.`,
		Example: `  agentmbx relay admin deny add --client-id laptop-7 --for 24h --reason "stolen" --yes
  agentmbx relay admin deny add --host 1f3a-09bc-77d0-e214 --reason "flooding" --dry-run`,
		Args: cmdutil.NArgs(0, 0, ""),
	}
	at := connect.Bind(cmd)
	f := cmdutil.BindAction(cmd, true)
	cmd.Flags().Lookup("reason").Usage = "`reason` to record in the relay log and send to denied hosts (required)"
	cmd.Flags().StringVar(&host, "host", "", "deny this `host`")
	cmd.Flags().StringVar(&clientID, "client-id", "", "deny every host that uses this exact client `ID` (an account's credential)")
	cmd.Flags().StringVar(&forSpan, "for", "", "end the denial after this `duration`, such as 90m, 24h or 7d")
	cmd.Flags().StringVar(&until, "until", "", "end the denial at this `time`, such as 2027-01-01 09:30 (UTC unless it has an offset)")
	cmd.MarkFlagsMutuallyExclusive("for", "until")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ctx := cmd.Context()
		end, err := blockEnd(forSpan, until, time.Now())
		if err != nil {
			return err
		}
		if host == "" && clientID == "" {
			return cmdutil.Usage(errors.New("nothing to deny: give --host, --client-id or both"))
		}
		return at.With(ctx, e, func(svc admin.Service, _ bool) error {
			a := admin.DenyAction{Action: f.Action(), ClientID: clientID, Until: end, DryRun: f.DryRun}
			var h admin.Host
			if host != "" {
				if h, err = findRefused(ctx, svc, host); err != nil {
					return err
				}
				a.HostFP = h.Fingerprint
			}
			when := "until it is removed"
			if !end.IsZero() {
				when = "until " + cmdutil.TimeOr(end)
			}
			fmt.Fprintf(e.Err, "deny %s %s%s\n", cmdutil.Printable(refusedWho(h, clientID)), when, f.Because())
			if err := f.Agreed(e); err != nil {
				return err
			}
			r, err := svc.Deny(ctx, a)
			if err != nil {
				return cmdutil.AdminError(err)
			}
			if f.JSON {
				return cmdutil.PrintJSON(e.Out, r)
			}
			text := fmt.Sprintf("%s %s, %s", f.Would("denied", "deny"), refusedWho(h, clientID), denialText(r.Denial))
			if !r.Changed {
				text = fmt.Sprintf("%s is already denied, %s", refusedWho(h, clientID), denialText(r.Denial))
			}
			_, err = fmt.Fprintln(e.Out, cmdutil.Printable(text))
			return err
		})
	}
	return cmd
}

// refusedWho names who a denial refuses; h is nobody where it names no host.
func refusedWho(h admin.Host, clientID string) string {
	switch {
	case h.Fingerprint == "":
		return "client " + clientID
	case clientID != "":
		return named(h) + " as client " + clientID
	}
	return named(h)
}

func newAdminDenyRemove(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "remove ID",
		Short:   "Remove a denial",
		Example: `  agentmbx relay admin deny remove 3 --reason "resolved" --yes`,
		Args:    cmdutil.NArgs(1, 1, "the ID of a denial"),
	}
	at := connect.Bind(cmd)
	f := cmdutil.BindAction(cmd, false)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		id, err := cmdutil.ParseID(args[0], "a denial: see agentmbx relay admin deny")
		if err != nil {
			return err
		}
		return at.With(cmd.Context(), e, func(svc admin.Service, _ bool) error {
			fmt.Fprintf(e.Err, "remove denial %d%s\n", id, f.Because())
			return removeDenials(cmd.Context(), e, svc, f, []admin.Denial{{ID: id}})
		})
	}
	return cmd
}

// removeDenials removes what a plan named, once it is agreed to.
func removeDenials(ctx context.Context, e cmdutil.Streams, svc admin.Service, f *cmdutil.ActionFlags, denials []admin.Denial) error {
	if err := f.Agreed(e); err != nil {
		return err
	}
	done := unblocked{Removed: []admin.Denial{}, DryRun: f.DryRun}
	var failed error
	for _, d := range denials {
		removed, err := svc.Unblock(ctx, admin.UnblockAction{Action: f.Action(), ID: d.ID, HostFP: d.HostFP, AddedAt: d.AddedAt, DryRun: f.DryRun})
		if failed = cmdutil.AdminError(err); failed != nil {
			break
		}
		done.Removed = append(done.Removed, removed)
	}
	if failed != nil && len(done.Removed) == 0 {
		return failed
	}
	if f.JSON {
		if err := cmdutil.PrintJSON(e.Out, done); err != nil {
			return err
		}
		return failed
	}
	for _, d := range done.Removed {
		if _, err := fmt.Fprintf(e.Out, "%s denial %d of %s\n", f.Would("removed", "remove"), d.ID, cmdutil.Printable(cmp.Or(d.HostFP, d.ClientID, "any"))); err != nil {
			return err
		}
	}
	return failed
}
