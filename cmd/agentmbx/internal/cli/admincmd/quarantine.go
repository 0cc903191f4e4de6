package admincmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func newAdminQuarantine(e cmdutil.Streams) *cobra.Command {
	const parent = "quarantine"
	list := listQuarantine(e, &cobra.Command{
		Use:     "list",
		Short:   "List held items, most recently held first, then refused pushes",
		Example: `  agentmbx relay admin quarantine list --kind held --target laptop --json-lines`,
	})
	return listQuarantine(e, cmdutil.NewGroup(&cobra.Command{
		Use:   parent,
		Short: "List and resolve held items and refused pushes",
		Long: `List held items and refused pushes.

Held items were removed from their queues by an operator. "release" queues them again;
"discard" deletes them and notifies their senders.

Refused pushes are a sample of the pushes that were malformed or reused the ID of a
different item. "dismiss" removes them from the list.`,
		Example: `  agentmbx relay admin quarantine --store-dir ./data
  agentmbx relay admin quarantine --kind refused --sender laptop
  agentmbx relay admin quarantine list --kind held --json-lines | agentmbx relay admin quarantine release - --reason "resolved" --yes`,
	}, list, newItemAction(e, parent, releaseAction), newItemAction(e, parent, discardAction), newAdminDismiss(e)))
}

func listQuarantine(e cmdutil.Streams, cmd *cobra.Command) *cobra.Command {
	var f admin.QuarantineFilter
	var target, sender string
	cmdutil.Choice("held", "refused").FlagVar(cmd, &f.Kind, "kind", "", "only entries of this `kind`: held or refused")
	cmdutil.Word.FlagVar(cmd, &target, "target", "", "only held items for this `host`")
	cmdutil.Word.FlagVar(cmd, &sender, "sender", "", "only entries from this `host`")
	return onRelay(e, cmd).List("after", func(ctx context.Context, svc admin.API, _ []string) (_ cmdutil.Pager, err error) {
		if f.Target, err = findKey(ctx, e, svc, target); err != nil {
			return nil, err
		}
		if f.Sender, err = findKey(ctx, e, svc, sender); err != nil {
			return nil, err
		}
		return cmdutil.List[admin.Quarantined]{
			One: "entry in quarantine", Many: "entries in quarantine",
			Heading: "KIND\tHOST\tTARGET\tSEQ OR ID\tITEM\tSENDER\tSINCE\tBY\tREASON",
			Cells: func(q admin.Quarantined) []string {
				return cmdutil.AgeDescriber(e.Out).Quarantined(q).Values("kind", "host", "target", "seq", "item", "sender", "since", "by", "reason")
			},
			Page: func(p admin.Paging) (admin.Page[admin.Quarantined], error) {
				f.Paging = p
				return svc.Quarantine(ctx, f)
			},
		}, nil
	})
}

// dismissOutput is what `relay admin quarantine dismiss --json` prints.
type dismissOutput struct {
	admin.DismissResult
	Asked int `json:"asked,omitempty"` // number of entries requested
}

func newAdminDismiss(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "dismiss {ID... | --all}",
		Short: "Remove refused pushes from the list",
		Long: `Remove refused pushes from the list. Give the numbers in its SEQ OR ID column, or pass
--all. Dismissing a push does not accept it.

` + bulkExitHelp,
		Example: `  agentmbx relay admin quarantine dismiss 3 4 --yes
  agentmbx relay admin quarantine dismiss --all --reason "the host was fixed" --yes`,
	}
	f := cmdutil.BindAction(cmd, false)
	ids := cmdutil.IDsOrAll(cmd, "a refused push: see agentmbx relay admin quarantine", "the IDs of refused pushes", "dismiss every refused push")
	return onRelay(e, cmd).Action(f, func(ctx context.Context, svc admin.API, _ []string) (*cmdutil.Result, error) {
		requested := len(*ids)
		what, of := "all refused pushes", ""
		if requested > 0 {
			what, of = display.PluralOf(requested, "refused push", "refused pushes"), fmt.Sprintf(" of %d", requested)
		}
		if err := f.Confirm(e, "dismiss "+what); err != nil {
			return nil, err
		}
		r, err := svc.Dismiss(ctx, admin.DismissAction{Action: f.Action(), IDs: *ids, DryRun: f.DryRun})
		out := cmdutil.Textf(dismissOutput{r, requested}, "%s %d%s\n", f.Would("dismissed", "dismiss"), r.Dismissed, of)
		switch gone := requested - r.Dismissed; {
		case gone > 0 && r.Dismissed == 0:
			out.FailWith(errkind.NotFound(errors.New("no such refused push: see agentmbx relay admin quarantine")))
		case gone > 0:
			out.FailWith(fmt.Errorf("%d of %s %s not found", gone, display.PluralOf(requested, "refused push", "refused pushes"), display.Agree(gone, "was", "were")))
		}
		return out, err
	})
}
