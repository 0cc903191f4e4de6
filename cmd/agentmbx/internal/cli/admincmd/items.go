package admincmd

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
)

func newAdminItems(e cmdutil.Streams) *cobra.Command {
	const parent = "items"
	cmd := cmdutil.NewGroup(&cobra.Command{
		Use:   parent,
		Short: "List, hold, release and discard items",
		Long: `List queued items with their target, sender, kind, size and time of acceptance. Bodies
are encrypted and are not shown. The subcommands identify an item by its TARGET and SEQ.`,
		Example: `  agentmbx relay admin items --target laptop
  agentmbx relay admin items list --sender desktop --json-lines | agentmbx relay admin items hold - --reason "mail loop" --yes`,
	}, newAdminItemsList(e), newAdminItemsShow(e), newItemDeed(e, parent, deedHold), newItemDeed(e, parent, deedRelease), newItemDeed(e, parent, deedDiscard))
	listItems(e, cmd)
	return cmd
}

func newAdminItemsList(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List queued items by queue, in delivery order",
		Long: `List queued items by queue, in delivery order. To list held items, run
"agentmbx relay admin quarantine".

You can pipe the output of --json-lines into "items hold -".`,
		Example: `  agentmbx relay admin items list --target laptop --older-than 7d
  agentmbx relay admin items list --kind receipt --all --json-lines`,
	}
	listItems(e, cmd)
	return cmd
}

// itemFlags select items.
type itemFlags struct{ target, sender, kind, id, olderThan string }

// listItems makes cmd list them.
func listItems(e cmdutil.Streams, cmd *cobra.Command) {
	var f itemFlags
	var filter admin.ItemFilter
	var found bool
	cmd.Flags().StringVar(&f.target, "target", "", "only items for this `host`")
	cmd.Flags().StringVar(&f.sender, "sender", "", "only items from this `host`")
	cmd.Flags().StringVar(&f.kind, "kind", "", "only items of this `kind`: envelope, receipt or expired")
	cmd.Flags().StringVar(&f.id, "id", "", "only items with this `ID`")
	cmd.Flags().StringVar(&f.olderThan, "older-than", "", "only items older than this `duration`, such as 24h or 7d")
	check := func() (err error) {
		filter, err = f.filter(time.Now())
		return err
	}
	listCommand(e, cmd, "after", check, func(ctx context.Context, svc admin.Service) (l cmdutil.List[admin.Item], err error) {
		if filter.Target, err = findKey(ctx, svc, f.target); err != nil {
			return l, err
		}
		if filter.Sender, err = findKey(ctx, svc, f.sender); err != nil {
			return l, err
		}
		return cmdutil.List[admin.Item]{
			One: "item", Many: "items",
			Heading: "HOST\tTARGET\tSEQ\tKIND\tID\tSENDER\tBYTES\tACCEPTED\tEXPIRES",
			Cells: func(i admin.Item) []string {
				return []string{cmp.Or(i.TargetHost.Name, "-"), i.TargetHost.Fingerprint, fmt.Sprint(i.Seq), i.Kind, i.ID,
					itemSender(i), fmt.Sprint(i.Bytes), cmdutil.TimeOr(i.AcceptedAt), cmdutil.TimeOr(i.ExpiresAt)}
			},
			Page: func(p admin.Paging) (admin.Page[admin.Item], error) {
				filter.Paging = p
				page, err := svc.Items(ctx, filter)
				found = found || len(page.Items) > 0
				return page, err
			},
		}, nil
	})
	cmd.PostRun = func(*cobra.Command, []string) {
		if f.id != "" && !found {
			fmt.Fprintln(e.Err, "only queued items are listed; for any other state, run agentmbx relay admin trace ID")
		}
	}
}

// filter is what of the flags needs no desk.
func (f itemFlags) filter(now time.Time) (admin.ItemFilter, error) {
	filter := admin.ItemFilter{Kind: f.kind, ID: f.id}
	if f.olderThan != "" {
		d, err := cmdutil.Duration("--older-than", f.olderThan, false)
		if err != nil {
			return filter, err
		}
		filter.OlderThan = now.Add(-d)
	}
	return filter, nil
}

// itemSender names who pushed an item, as it is called now, or was then.
func itemSender(i admin.Item) string {
	return cmp.Or(i.Sender.Name, i.SenderHost, i.Sender.Fingerprint, "-")
}

func newAdminItemsShow(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "show TARGET SEQ",
		Short: "Show the details of a queued or held item",
		Long: `Show the details of a queued or held item. Its body is encrypted and is not shown.
The exit code is 4 if the item does not exist.`,
		Example: `  agentmbx relay admin items show laptop 17
  agentmbx relay admin items show 1f3a-09bc-77d0-e214 17 --json`,
		Args: refPair,
	}
	at := connect.Bind(cmd)
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return at.With(cmd.Context(), e, func(svc admin.Service, _ bool) error {
			key, err := findKey(cmd.Context(), svc, args[0])
			if err != nil {
				return err
			}
			seq, err := seqArg(args[1])
			if err != nil {
				return err
			}
			it, err := svc.Item(cmd.Context(), relay.ItemRef{Target: key, Seq: seq})
			if err != nil {
				return cmdutil.AdminError(err)
			}
			if *asJSON {
				return cmdutil.PrintJSON(e.Out, it)
			}
			return printItem(e, it)
		})
	}
	return cmd
}

// refPair takes one TARGET and its SEQ.
func refPair(cmd *cobra.Command, args []string) error {
	if len(args) == 1 {
		return fmt.Errorf("SEQ is missing after %q: see %s -h", args[0], cmd.CommandPath())
	}
	if err := cmdutil.NArgs(2, 2, "TARGET")(cmd, args); err != nil {
		return err
	}
	_, err := seqArg(args[1])
	return err
}

func printItem(e cmdutil.Streams, i admin.Item) error {
	lines := [][2]string{
		{"target", named(i.TargetHost)}, {"seq", fmt.Sprint(i.Seq)}, {"id", i.ID}, {"kind", i.Kind},
		{"sender", named(i.Sender)}, {"sent as", i.SenderHost}, {"sha256", i.Hash}, {"bytes", fmt.Sprint(i.Bytes)},
		{"accepted", cmdutil.TimeOr(i.AcceptedAt)}, {"expires", cmdutil.TimeOr(i.ExpiresAt)},
	}
	if h := i.Held; h != nil {
		lines = append(lines, [2]string{"held", fmt.Sprintf("%s by %s: %s", cmdutil.TimeOr(h.At), h.Actor, cmp.Or(h.Reason, "-"))})
	}
	return cmdutil.Facts(e.Out, lines...)
}
