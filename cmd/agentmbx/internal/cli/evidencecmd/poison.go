package evidencecmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func newEvidencePoison(e cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup(&cobra.Command{
		Use:   "poison",
		Short: "List, requeue or discard poison events",
		Long: `An event is poison if it can never be projected or has used all its attempts. It stays
in the outbox until you requeue or discard it.`,
		Example: `  agentmbx evidence poison list --file evidence.db
  agentmbx evidence poison requeue 17 18 --yes
  agentmbx evidence poison discard --all --yes`,
	}, newPoisonList(e), newPoisonAction(e, poisonRequeue), newPoisonAction(e, poisonDiscard))
}

// poisonEvent is a row of `evidence poison list`. It omits the payload, which may be sensitive.
type poisonEvent struct {
	ID       int64          `json:"id"`
	EventID  uuid.UUID      `json:"event_id"`
	OrgID    uuid.UUID      `json:"org_id"`
	Type     string         `json:"event_type"`
	At       time.Time      `json:"occurred_at"`
	About    string         `json:"aggregate_id"`
	Class    evidence.Class `json:"redaction_class"`
	Fence    evidence.Fence `json:"tombstone_fence"`
	Attempts int            `json:"attempts"`
	Reason   string         `json:"reason"`
}

func newPoisonList(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List poison events, newest first",
		Example: `  agentmbx evidence poison list --file evidence.db
  agentmbx evidence poison list --all --json-lines`,
	}
	return onOutbox(e, cmd).List("before", func(ctx context.Context, o outbox, _ []string) (cmdutil.Pager, error) {
		return cmdutil.List[poisonEvent]{
			One: "event", Many: "events", Heading: "ID\tHAPPENED\tTYPE\tAGGREGATE\tSESSION\tATTEMPTS\tREASON",
			Cells: func(p poisonEvent) []string {
				return []string{fmt.Sprint(p.ID), wire.FormatTime(p.At), p.Type, p.About, p.Fence.ID, fmt.Sprint(p.Attempts), p.Reason}
			},
			Page: func(p admin.Paging) (admin.Page[poisonEvent], error) {
				return cmdutil.PageByID(p, func(p poisonEvent) int64 { return p.ID }, func(before int64, limit int) (found []poisonEvent, more bool, err error) {
					rows, err := o.Poisoned(ctx, before, limit)
					for _, r := range rows {
						found = append(found, poisonEvent{r.ID, r.Event.ID, r.Event.OrgID, r.Event.Type, r.Event.At, r.Event.Aggregate, r.Event.Class, r.Event.Fence, r.Attempts, r.Reason})
					}
					return found, len(rows) == limit, err
				})
			},
		}, nil
	})
}

// poisonAction is a command that changes poison events.
type poisonAction struct {
	verb, past, short, long string

	apply func(ctx context.Context, o outbox, id int64) error
}

var (
	poisonRequeue = poisonAction{"requeue", "requeued", "Retry poison events", `Retry poison events from their first attempt. Fix the cause first: an event whose class
is not projected, or whose session was deleted, becomes poison again.`,
		func(ctx context.Context, o outbox, id int64) error { return o.Requeue(ctx, id, time.Now()) }}
	poisonDiscard = poisonAction{"discard", "discarded", "Delete poison events", `Delete poison events from the outbox. This cannot be undone.`, func(ctx context.Context, o outbox, id int64) error { return o.Discard(ctx, id) }}
)

func newPoisonAction(e cmdutil.Streams, d poisonAction) *cobra.Command {
	cmd := &cobra.Command{
		Use:   d.verb + " {ID... | --all}",
		Short: d.short,
		Long:  d.long,
		Example: fmt.Sprintf(`  agentmbx evidence poison %[1]s 17 18 --yes
  agentmbx evidence poison %[1]s --all --file evidence.db`, d.verb),
	}
	f := cmdutil.BindConfirmation(cmd)
	cmd.Flag("dry-run").Usage = "count the events without changing them"
	ids := cmdutil.IDsOrAll(cmd, "an event: see agentmbx evidence poison list", "event IDs", "select every poison event")
	return onOutbox(e, cmd).Report(func(ctx context.Context, o outbox, args []string) (*cmdutil.Result, error) {
		found, err := filterPoisoned(ctx, o, *ids)
		if err != nil {
			return nil, err
		}
		if err := f.Confirm(e, d.verb+" "+display.Plural(len(found), "event")); err != nil {
			return nil, err
		}
		n := 0
		for _, id := range found {
			if !f.DryRun {
				err = d.apply(ctx, o, id)
			}
			switch {
			case err == nil:
				n++
			case !errors.Is(err, evidence.ErrNoEvent): // otherwise another process changed it first
				return nil, errors.Join(err, fmt.Errorf("%d of %d %s %s before this error", n, len(found), display.Agree(n, "was", "were"), d.past))
			}
		}
		r := cmdutil.Lines(map[string]any{d.past: n, "dry_run": f.DryRun}, f.Would(d.past, d.verb)+" "+display.Plural(n, "event"))
		if gone := len(args) - n; gone > 0 {
			r.FailWith(errkind.NotFound(fmt.Errorf("%d of %d %s not poison: see agentmbx evidence poison list", gone, len(args), display.Agree(gone, "is", "are"))))
		}
		return r, nil
	})
}

// filterPoisoned returns the ids that belong to poison events. If ids is empty, it returns
// the IDs of all poison events.
func filterPoisoned(ctx context.Context, o outbox, ids []int64) (found []int64, err error) {
	for _, id := range ids {
		rows, err := o.Poisoned(ctx, id+1, 1)
		if err != nil {
			return nil, err
		}
		if len(rows) == 1 && rows[0].ID == id {
			found = append(found, id)
		}
	}
	for before := int64(0); len(ids) == 0; {
		rows, err := o.Poisoned(ctx, before, admin.MaxPage)
		if err != nil || len(rows) == 0 {
			return found, err
		}
		for _, r := range rows {
			found = append(found, r.ID)
		}
		before = found[len(found)-1]
	}
	return found, nil
}
