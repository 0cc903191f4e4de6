package admincmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/evidence"
)

func newAdminEvidence(e cmdutil.Streams) *cobra.Command {
	cmd := cmdutil.NewGroup(&cobra.Command{
		Use:   "evidence",
		Short: "List, requeue or discard poison events, and rebuild the evidence sink",
		Long: `List the relay's poison events: those that the sink rejected, or that failed every
attempt. They stay in the store until you requeue or discard them.`,
		Example: `  agentmbx relay admin evidence --store-dir ./data
  agentmbx relay admin evidence requeue 1790942400000 --yes
  agentmbx relay admin evidence discard 1790942400000 --reason "not needed" --yes`,
	}, newAdminEvidenceList(e),
		newResolveEvidence(e, admin.EvidenceRequeue, "Retry poison events with a new attempt count"),
		newResolveEvidence(e, admin.EvidenceDiscard, "Delete poison events"),
		newRebuildEvidence(e))
	listAdminEvidence(e, cmd)
	return cmd
}

func newAdminEvidenceList(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List poison events, newest first",
		Example: `  agentmbx relay admin evidence list --all --json-lines`,
	}
	listAdminEvidence(e, cmd)
	return cmd
}

// listAdminEvidence makes cmd list them.
func listAdminEvidence(e cmdutil.Streams, cmd *cobra.Command) {
	listCommand(e, cmd, "after", func() error { return nil }, func(ctx context.Context, svc admin.Service) (cmdutil.List[evidence.Row], error) {
		return cmdutil.List[evidence.Row]{
			One: "event", Many: "events",
			Heading: "ID\tTYPE\tABOUT\tAT\tATTEMPTS\tREASON",
			Cells: func(r evidence.Row) []string {
				return []string{fmt.Sprint(r.ID), r.Event.Type, r.Event.Aggregate, cmdutil.TimeOr(r.Event.At), fmt.Sprint(r.Attempts), r.Reason}
			},
			Page: func(p admin.Paging) (admin.Page[evidence.Row], error) { return svc.Evidence(ctx, p) },
		}, nil
	})
}

func newRebuildEvidence(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rebuild",
		Short: "Copy the last 7 days of events to the sink again after it lost them",
		Long: `Queue the delivered events that are still in the store, those of the last 7 days,
for projection again. A running relay projects them within seconds, and a stopped
one at its next start.

This also accepts the loss of older events: "relay status" stops reporting a
deleted, emptied or replaced evidence.db. If you have a copy of that file, stop
the relay and put it back first.`,
		Example: `  agentmbx relay admin evidence rebuild --reason "evidence.db was deleted" --yes`,
	}
	at := connect.Bind(cmd)
	f := cmdutil.BindAction(cmd, false)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return at.With(cmd.Context(), e, func(svc admin.Service, _ bool) error {
			rebuilder, err := admin.Writing[admin.EvidenceRebuilder](svc)
			if err != nil {
				return cmdutil.AdminError(err)
			}
			fmt.Fprintf(e.Err, "project recent evidence again and accept the loss of older events%s\n", f.Because())
			if err := f.Agreed(e); err != nil {
				return err
			}
			r, err := rebuilder.RebuildEvidence(cmd.Context(), admin.RebuildAction{Action: f.Action(), DryRun: f.DryRun})
			if err != nil {
				return cmdutil.AdminError(err)
			}
			if f.JSON {
				return cmdutil.PrintJSON(e.Out, r)
			}
			_, err = fmt.Fprintf(e.Out, "%s %s\n", f.Would("queued", "queue"), display.Plural(r.Replayed, "event"))
			return err
		})
	}
	return cmd
}

// settledEvidence is what `relay admin evidence requeue|discard --json` prints.
type settledEvidence struct {
	Events []evidence.Row `json:"events"` // as they were
	DryRun bool           `json:"dry_run,omitempty"`
}

func newResolveEvidence(e cmdutil.Streams, as, short string) *cobra.Command {
	cmd := &cobra.Command{
		Use:   as + " {ID... | --all}",
		Short: short,
		Long: short + `.

Give the event IDs that "list" shows, or pass --all. Each event gets its own
transaction and relay log entry. The command stops at the first error; earlier
changes stay.`,
		Example: fmt.Sprintf("  agentmbx relay admin evidence %[1]s 1790942400000 --reason \"reviewed\" --yes\n  agentmbx relay admin evidence %[1]s --all --reason \"the sink is back\" --dry-run", as),
		Args: func(_ *cobra.Command, args []string) error {
			_, err := cmdutil.ParseIDs(args, "an event: see agentmbx relay admin evidence list")
			return err
		},
	}
	at := connect.Bind(cmd)
	f := cmdutil.BindAction(cmd, as == admin.EvidenceDiscard)
	all := cmd.Flags().Bool("all", false, "select every poison event")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *all == (len(args) > 0) {
			return cmdutil.Usage(errors.New("pass either event IDs or --all"))
		}
		ids, err := cmdutil.ParseIDs(args, "an event: see agentmbx relay admin evidence list")
		if err != nil {
			return err
		}
		return at.With(cmd.Context(), e, func(svc admin.Service, _ bool) (err error) {
			if *all {
				if ids, err = allEvents(cmd.Context(), svc); err != nil {
					return err
				}
			}
			return settleEvidence(cmd.Context(), e, svc, f, ids, as)
		})
	}
	return cmd
}

// allEvents are those that wait for a person now.
func allEvents(ctx context.Context, svc admin.Service) (ids []int64, err error) {
	for p := (admin.Paging{Limit: admin.MaxPage}); ; {
		page, err := svc.Evidence(ctx, p)
		if err != nil {
			return nil, cmdutil.AdminError(err)
		}
		for _, r := range page.Items {
			ids = append(ids, r.ID)
		}
		if p.After = page.Next; p.After == "" {
			return ids, nil
		}
	}
}

func settleEvidence(ctx context.Context, e cmdutil.Streams, svc admin.Service, f *cmdutil.ActionFlags, ids []int64, as string) error {
	fmt.Fprintf(e.Err, "%s %s%s\n", as, display.Plural(len(ids), "event"), f.Because())
	if err := f.Agreed(e); err != nil {
		return err
	}
	done := settledEvidence{Events: []evidence.Row{}, DryRun: f.DryRun}
	var failed error
	for _, id := range ids {
		r, err := svc.ResolveEvidence(ctx, admin.EvidenceAction{Action: f.Action(), ID: id, As: as, DryRun: f.DryRun})
		if failed = cmdutil.AdminError(err); failed != nil {
			break
		}
		done.Events = append(done.Events, r.Event)
	}
	if failed != nil && len(done.Events) == 0 {
		return failed
	}
	if f.JSON {
		return errors.Join(failed, cmdutil.PrintJSON(e.Out, done))
	}
	past := map[string]string{admin.EvidenceRequeue: "requeued", admin.EvidenceDiscard: "discarded"}[as]
	_, err := fmt.Fprintf(e.Out, "%s %s\n", f.Would(past, as), display.Plural(len(done.Events), "event"))
	return errors.Join(failed, err)
}
