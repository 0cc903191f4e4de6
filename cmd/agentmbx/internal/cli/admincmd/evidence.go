package admincmd

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

func newAdminEvidence(e cmdutil.Streams) *cobra.Command {
	list := listEvidence(e, &cobra.Command{
		Use:     "list",
		Short:   "List poison events, newest first",
		Example: `  agentmbx relay admin evidence list --all --json-lines`,
	})
	return listEvidence(e, cmdutil.NewGroup(&cobra.Command{
		Use:   "evidence",
		Short: "List, requeue or discard poison events, and rebuild the evidence sink",
		Long: `List the relay's poison events: those that the sink rejected, or that failed every
attempt. They stay in the store until you requeue or discard them.`,
		Example: `  agentmbx relay admin evidence --store-dir ./data
  agentmbx relay admin evidence requeue 1790942400000 --yes
  agentmbx relay admin evidence discard 1790942400000 --reason "not needed" --yes`,
	}, list,
		newResolveEvidence(e, admin.EvidenceRequeue, "Retry poison events with a new attempt count"),
		newResolveEvidence(e, admin.EvidenceDiscard, "Delete poison events"),
		newRebuildEvidence(e)))
}

func listEvidence(e cmdutil.Streams, cmd *cobra.Command) *cobra.Command {
	return onRelay(e, cmd).List("after", func(ctx context.Context, svc admin.API, _ []string) (cmdutil.Pager, error) {
		return cmdutil.List[evidence.Row]{
			One: "event", Many: "events",
			Heading: "ID\tTYPE\tABOUT\tAT\tATTEMPTS\tREASON",
			Cells: func(r evidence.Row) []string {
				return []string{fmt.Sprint(r.ID), r.Event.Type, r.Event.Aggregate, cmdutil.TimeOrDash(r.Event.At), fmt.Sprint(r.Attempts), r.Reason}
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
	f := cmdutil.BindAction(cmd, false)
	return onRelay(e, cmd).Action(f, func(ctx context.Context, svc admin.API, _ []string) (*cmdutil.Result, error) {
		if err := f.Confirm(e, "project recent evidence again and accept the loss of older events"); err != nil {
			return nil, err
		}
		r, err := svc.RebuildEvidence(ctx, admin.RebuildAction{Action: f.Action(), DryRun: f.DryRun})
		return cmdutil.Lines(r, f.Would("queued", "queue")+" "+display.Plural(r.Replayed, "event")), err
	})
}

// resolveEvidenceOutput is what `relay admin evidence requeue|discard --json` prints.
type resolveEvidenceOutput struct {
	Events []evidence.Row `json:"events"` // their state before the action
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
	}
	f := cmdutil.BindAction(cmd, as == admin.EvidenceDiscard)
	ids := cmdutil.IDsOrAll(cmd, "an event: see agentmbx relay admin evidence list", "event IDs", "select every poison event")
	return onRelay(e, cmd).Action(f, func(ctx context.Context, svc admin.API, _ []string) (_ *cmdutil.Result, err error) {
		if len(*ids) == 0 {
			if *ids, err = poisonEventIDs(ctx, svc); err != nil {
				return nil, err
			}
		}
		if err := f.Confirm(e, as+" "+display.Plural(len(*ids), "event")); err != nil {
			return nil, err
		}
		done, err := applyEach(*ids, func(id int64) (evidence.Row, error) {
			r, err := svc.ResolveEvidence(ctx, admin.EvidenceAction{Action: f.Action(), ID: id, As: as, DryRun: f.DryRun})
			return r.Event, err
		})
		if err != nil && len(done) == 0 {
			return nil, err
		}
		past := map[string]string{admin.EvidenceRequeue: "requeued", admin.EvidenceDiscard: "discarded"}[as]
		return cmdutil.Lines(resolveEvidenceOutput{done, f.DryRun}, f.Would(past, as)+" "+display.Plural(len(done), "event")).StoppedBy(err), nil
	})
}

// poisonEventIDs returns the IDs of all poison events.
func poisonEventIDs(ctx context.Context, svc admin.API) (ids []int64, err error) {
	cursors := cmdutil.Cursors{}
	for p := (admin.Paging{Limit: admin.MaxPage}); ; {
		page, err := svc.Evidence(ctx, p)
		loopErr := cursors.Follow(p.After, page.Next)
		if err := cmp.Or(err, loopErr); err != nil {
			return nil, classify.Admin(err)
		}
		for _, r := range page.Items {
			ids = append(ids, r.ID)
		}
		if p.After = page.Next; p.After == "" {
			return ids, nil
		}
	}
}
