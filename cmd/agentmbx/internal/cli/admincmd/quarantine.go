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
)

func newAdminQuarantine(e cmdutil.Streams) *cobra.Command {
	const parent = "quarantine"
	cmd := cmdutil.NewGroup(&cobra.Command{
		Use:   parent,
		Short: "List what needs a person: held items, refused pushes",
		Long: `List what needs a person. Held items were taken out of their queues by an operator;
release puts them back, discard drops them and tells their senders. Refused pushes
are a sample of what hosts sent that was malformed or another item under a known id;
dismiss takes them off the list.`,
		Example: `  agentmbx relay admin quarantine --store-dir ./data
  agentmbx relay admin quarantine --kind refused --sender laptop
  agentmbx relay admin quarantine list --kind held --json-lines | agentmbx relay admin quarantine release - --reason "sorted out" --yes`,
	}, newAdminQuarantineList(e), newItemDeed(e, parent, deedRelease), newItemDeed(e, parent, deedDiscard), newAdminDismiss(e))
	listAdminQuarantine(e, cmd)
	return cmd
}

func newAdminQuarantineList(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List held items, the last held first, then refused pushes",
		Example: `  agentmbx relay admin quarantine list --kind held --target laptop --json-lines`,
	}
	listAdminQuarantine(e, cmd)
	return cmd
}

// listAdminQuarantine makes cmd list it.
func listAdminQuarantine(e cmdutil.Streams, cmd *cobra.Command) {
	var f admin.QuarantineFilter
	var target, sender string
	cmd.Flags().StringVar(&f.Kind, "kind", "", "only those of this `kind`: held or refused")
	cmd.Flags().StringVar(&target, "target", "", "only held items for this `host`")
	cmd.Flags().StringVar(&sender, "sender", "", "only what this `host` pushed")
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
			cmdutil.TimeOr(r.At), "-", fmt.Sprintf("%s (%s)", r.Reason, cmdutil.Counted(r.Count, "push", "pushes"))}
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
		Short: "Take refused pushes off the list",
		Long: `Take refused pushes off the list, by the numbers it has them under, or all of them.
They were refused and stay so.

` + deedCodes,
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
	cmd.Flags().BoolVar(&all, "all", false, "all of them")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if all == (len(args) > 0) {
			return cmdutil.Usage(errors.New("say which: the numbers of refused pushes, or --all"))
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
		what = cmdutil.Counted(len(ids), "refused push", "refused pushes")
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
		return cmdutil.NotFound(fmt.Errorf("none of them is there: see agentmbx relay admin quarantine"))
	case gone > 0:
		return fmt.Errorf("%d of %d were not there", gone, len(ids))
	}
	return nil
}
