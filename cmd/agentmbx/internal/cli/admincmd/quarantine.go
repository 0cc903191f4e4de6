package admincmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/display"
)

func newAdminQuarantine(e cmdutil.Streams) *cobra.Command {
	const parent = "quarantine"
	cmd := cmdutil.NewGroup(&cobra.Command{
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
	}, newAdminQuarantineList(e), newItemDeed(e, parent, deedRelease), newItemDeed(e, parent, deedDiscard), newAdminDismiss(e))
	listAdminQuarantine(e, cmd)
	return cmd
}

func newAdminQuarantineList(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List held items, most recently held first, then refused pushes",
		Example: `  agentmbx relay admin quarantine list --kind held --target laptop --json-lines`,
	}
	listAdminQuarantine(e, cmd)
	return cmd
}

// listAdminQuarantine makes cmd list it.
func listAdminQuarantine(e cmdutil.Streams, cmd *cobra.Command) {
	var f admin.QuarantineFilter
	var target, sender string
	cmd.Flags().StringVar(&f.Kind, "kind", "", "only entries of this `kind`: held or refused")
	cmd.Flags().StringVar(&target, "target", "", "only held items for this `host`")
	cmd.Flags().StringVar(&sender, "sender", "", "only entries from this `host`")
	listCommand(e, cmd, "after", nil, func(ctx context.Context, svc admin.Service) (l cmdutil.List[admin.Quarantined], err error) {
		if f.Target, err = findKey(ctx, svc, target); err != nil {
			return l, err
		}
		if f.Sender, err = findKey(ctx, svc, sender); err != nil {
			return l, err
		}
		return cmdutil.List[admin.Quarantined]{
			One: "entry in quarantine", Many: "entries in quarantine",
			Heading: "KIND\tHOST\tTARGET\tSEQ OR ID\tITEM\tSENDER\tSINCE\tBY\tREASON",
			Cells:   quarantineCells,
			Page: func(p admin.Paging) (admin.Page[admin.Quarantined], error) {
				f.Paging = p
				return svc.Quarantine(ctx, f)
			},
		}, nil
	})
}

// quarantineCells is an entry in the columns of the list: of a refused push its
// number in the sample stands where the SEQ of an item does.
func quarantineCells(q admin.Quarantined) []string {
	switch {
	case q.Item != nil:
		i, held := *q.Item, admin.Hold{}
		if i.Held != nil {
			held = *i.Held
		}
		return []string{q.Kind, cmp.Or(i.TargetHost.Name, "-"), i.TargetHost.Fingerprint, fmt.Sprint(i.Seq), i.ID, itemSender(i),
			cmdutil.TimeOr(held.At), cmp.Or(held.Actor, "-"), held.Reason}
	case q.Refusal != nil:
		r := q.Refusal
		return []string{q.Kind, "-", "-", fmt.Sprint(r.ID), cmp.Or(r.ItemID, "-"), fmt.Sprintf("%s (%s)", cmp.Or(r.Name, "-"), r.Sender.Fingerprint()),
			cmdutil.TimeOr(r.At), "-", fmt.Sprintf("%s (%s)", r.Reason, display.PluralOf(r.Count, "push", "pushes"))}
	}
	return []string{q.Kind, "-", "-", "-", "-", "-", "-", "-", ""}
}

// dismissed is what `relay admin quarantine dismiss --json` prints.
type dismissed struct {
	admin.DismissResult
	Asked int `json:"asked,omitempty"` // how many were named
}

func newAdminDismiss(e cmdutil.Streams) *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:   "dismiss {ID... | --all}",
		Short: "Remove refused pushes from the list",
		Long: `Remove refused pushes from the list. Give the numbers in its SEQ OR ID column, or pass
--all. Dismissing a push does not accept it.

` + bulkExitHelp,
		Example: `  agentmbx relay admin quarantine dismiss 3 4 --yes
  agentmbx relay admin quarantine dismiss --all --reason "the host was fixed" --yes`,
		Args: func(cmd *cobra.Command, args []string) error {
			for _, a := range args {
				if _, err := cmdutil.ParseID(a, "a refused push: see agentmbx relay admin quarantine"); err != nil {
					return err
				}
			}
			return nil
		},
	}
	at := connect.Bind(cmd)
	f := cmdutil.BindAction(cmd, false)
	cmd.Flags().BoolVar(&all, "all", false, "dismiss every refused push")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if all == (len(args) > 0) {
			return cmdutil.Usage(errors.New("pass either the IDs of refused pushes or --all"))
		}
		var ids []int64
		for _, a := range args {
			id, err := cmdutil.RowID(a, "ID")
			if err != nil {
				return err
			}
			if !slices.Contains(ids, id) {
				ids = append(ids, id)
			}
		}
		return at.With(cmd.Context(), e, func(svc admin.Service, _ bool) error {
			return runDismiss(cmd.Context(), e, svc, f, ids)
		})
	}
	return cmd
}

func runDismiss(ctx context.Context, e cmdutil.Streams, svc admin.Service, f *cmdutil.ActionFlags, ids []int64) error {
	what := "all refused pushes"
	if len(ids) > 0 {
		what = display.PluralOf(len(ids), "refused push", "refused pushes")
	}
	fmt.Fprintf(e.Err, "dismiss %s%s\n", what, f.Because())
	if err := f.Agreed(e); err != nil {
		return err
	}
	r, err := svc.Dismiss(ctx, admin.DismissAction{Action: f.Action(), IDs: ids, DryRun: f.DryRun})
	if err != nil {
		return cmdutil.AdminError(err)
	}
	if f.JSON {
		err = cmdutil.PrintJSON(e.Out, dismissed{r, len(ids)})
	} else {
		text := fmt.Sprintf("%s %d", f.Would("dismissed", "dismiss"), r.Dismissed)
		if len(ids) > 0 {
			text += fmt.Sprintf(" of %d", len(ids))
		}
		_, err = fmt.Fprintln(e.Out, text)
	}
	switch gone := len(ids) - r.Dismissed; {
	case err != nil:
		return err
	case gone > 0 && r.Dismissed == 0:
		return cmdutil.NotFound(fmt.Errorf("no such refused push: see agentmbx relay admin quarantine"))
	case gone > 0:
		return fmt.Errorf("%d of %d refused pushes were not found", gone, len(ids))
	}
	return nil
}
