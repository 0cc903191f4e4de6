package admincmd

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

func newAdminItems(e cmdutil.Streams) *cobra.Command {
	const parent = "items"
	list := listItems(e, &cobra.Command{
		Use:   "list",
		Short: "List queued items by queue, in delivery order",
		Long: `List queued items by queue, in delivery order. To list held items, run
"agentmbx relay admin quarantine".

You can pipe the output of --json-lines into "items hold -".`,
		Example: `  agentmbx relay admin items list --target laptop --older-than 7d
  agentmbx relay admin items list --kind receipt --all --json-lines`,
	})
	return listItems(e, cmdutil.NewGroup(&cobra.Command{
		Use:   parent,
		Short: "List and hold queued items",
		Long: `List queued items with their target, sender, kind, size and time of acceptance. Bodies
are encrypted and are not shown. The subcommands identify an item by its TARGET and SEQ.
"quarantine" releases or discards held items.`,
		Example: `  agentmbx relay admin items --target laptop
  agentmbx relay admin items list --sender desktop --json-lines | agentmbx relay admin items hold - --reason "mail loop" --yes`,
	}, list, newAdminItemsShow(e), newItemAction(e, parent, holdAction),
		cmdutil.Unlisted(newItemAction(e, parent, releaseAction)), cmdutil.Unlisted(newItemAction(e, parent, discardAction))))
}

func listItems(e cmdutil.Streams, cmd *cobra.Command) *cobra.Command {
	var target, sender, olderThan string
	var filter admin.ItemFilter
	var found bool
	cmdutil.Word.FlagVar(cmd, &target, "target", "", "only items for this `host`")
	cmdutil.Word.FlagVar(cmd, &sender, "sender", "", "only items from this `host`")
	kinds := cmdutil.Choice("envelope", "receipt", "expired")
	kinds.FlagVar(cmd, &filter.Kind, "kind", "", "only items of this `kind`: envelope, receipt or expired")
	cmdutil.ID.FlagVar(cmd, &filter.ID, "id", "", "only items with this `ID`")
	cmdutil.Word.FlagVar(cmd, &olderThan, "older-than", "", "only items older than this `duration`, such as 24h or 7d")
	cmdutil.Check(cmd, func([]string) error {
		if olderThan == "" {
			return nil
		}
		d, err := cmdutil.Duration("--older-than", olderThan, false)
		filter.OlderThan = time.Now().Add(-d)
		return err
	})
	cmd.PostRun = func(*cobra.Command, []string) {
		if filter.ID != "" && !found {
			e.Advise("only queued items are listed; for any other state, run agentmbx relay admin trace ID")
		}
	}
	return onRelay(e, cmd).List("after", func(ctx context.Context, svc admin.API, _ []string) (_ cmdutil.Pager, err error) {
		if filter.Target, err = findKey(ctx, e, svc, target); err != nil {
			return nil, err
		}
		if filter.Sender, err = findKey(ctx, e, svc, sender); err != nil {
			return nil, err
		}
		return cmdutil.List[admin.Item]{
			One: "item", Many: "items",
			Heading: "HOST\tTARGET\tSEQ\tKIND\tID\tSENDER\tBYTES\tACCEPTED\tEXPIRES",
			Cells: func(i admin.Item) []string {
				return []string{cmp.Or(i.TargetHost.Name, "-"), i.TargetHost.Fingerprint, fmt.Sprint(i.Seq), i.Kind, i.ID,
					itemSender(i), display.Size(i.Bytes), cmdutil.TimeOrDash(i.AcceptedAt), cmdutil.TimeOrDash(i.ExpiresAt)}
			},
			Page: func(p admin.Paging) (admin.Page[admin.Item], error) {
				filter.Paging = p
				page, err := svc.Items(ctx, filter)
				found = found || len(page.Items) > 0
				return page, err
			},
		}, nil
	})
}

// itemSender returns the sender's current name, its name at the time of the push, or its
// fingerprint.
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
		Args: refPairArgs,
	}
	return onRelay(e, cmd).Report(func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		key, keyErr := findKey(ctx, e, svc, args[0])
		seq, err := parseSeq(args[1])
		if err := cmp.Or(keyErr, err); err != nil {
			return nil, err
		}
		it, err := svc.Item(ctx, relay.ItemRef{Target: key, Seq: seq})
		return cmdutil.Describe(it, describe.Describer.Item), err
	})
}

// refPairArgs requires exactly one TARGET SEQ pair.
func refPairArgs(cmd *cobra.Command, args []string) error {
	if err := cmdutil.ExactArgs("TARGET", "SEQ")(cmd, args); err != nil {
		return err
	}
	_, err := parseSeq(args[1])
	return err
}
