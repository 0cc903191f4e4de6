package host

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// PruneOptions selects the mail for [Prune].
type PruneOptions struct {
	Age        time.Duration
	Unfinished bool // also remove the mail that would count as Kept.Failed or Kept.OpenTasks
	DryRun     bool
}

// Pruned is the result of Prune.
type Pruned struct {
	Removed int64 `json:"removed"`
	Kept    struct {
		Outbox int64 `json:"outbox"` // still queued, or accepted by a relay and not confirmed
		Open   int64 `json:"open"`   // not acked in every local mailbox

		Failed    int64 `json:"failed"`     // undelivered or unconfirmed, with an alert that is not acked
		OpenTasks int64 `json:"open_tasks"` // sent tasks that a recipient has not acked
	} `json:"kept"`
	DryRun  bool   `json:"dry_run,omitempty"`
	Warning string `json:"warning,omitempty"` // why host.db has not shrunk
}

// errNoSpaceToPrune replaces the error of a full disk, whose advice is to prune.
var errNoSpaceToPrune = errors.New("the disk is too full even to remove mail: free up 8 MiB on it, and try again")

// Prune opens the home, removes the messages older than p.Age that are finished, and returns their space
// to the file system. [Pruned] lists the reasons to keep one. It keeps their IDs permanently to detect
// duplicates, because a sender or relay can be restored from a backup of any age.
//
// A host reserves some disk space, so that Prune works even if the disk is too full for Open. After an
// error, Removed counts the messages that are gone.
func Prune(ctx context.Context, o Options, p PruneOptions) (Pruned, error) {
	o, err := o.withAbsoluteHome()
	if err != nil {
		return Pruned{}, err
	}
	prune := func() (Pruned, error) {
		h, err := Open(ctx, o)
		if sqlitefile.IsFull(err) {
			return Pruned{}, errNoSpaceToPrune
		}
		if err != nil {
			return Pruned{}, err
		}
		out, err := h.pruneMail(ctx, p)
		return out, errors.Join(err, h.Close())
	}
	if hostdir.Check(o.Home) != nil { // Open explains the problem
		return prune()
	}
	if p.DryRun { // it needs the reserve only if the home does not open without it
		if out, err := prune(); !errors.Is(err, errNoSpaceToPrune) {
			return out, err
		}
	}
	return o.withReservedSpace(prune)
}

func (h *Host) pruneMail(ctx context.Context, p PruneOptions) (out Pruned, err error) {
	plan, err := h.db.ReadValue(ctx, func(t *hostdb.Tx) (hostdb.PrunePlan, error) {
		return hostdb.PlanPrune(t, h.now().Add(-p.Age).UnixMilli(), p.Unfinished)
	})
	if err != nil {
		return out, err
	}
	out.Kept.Outbox, out.Kept.Open, out.Kept.Failed, out.Kept.OpenTasks = plan.Waiting, plan.Open, plan.Failed, plan.OpenTasks
	if p.DryRun {
		out.Removed, out.DryRun = int64(len(plan.Remove)), true
		return out, nil
	}
	return h.opts.withReservedSpace(func() (_ Pruned, err error) {
		out.Removed, err = h.db.Prune(ctx, plan.Remove)
		if err != nil {
			return out, explainPruneError(out, "then stopped", err)
		}
		shrunk, err := h.db.Shrink(ctx)
		if err != nil {
			return out, explainPruneError(out, "but did not compact host.db", err)
		}
		if !shrunk {
			out.Warning = "host.db has not shrunk, but new mail will reuse its space: to shrink it, free up twice the size of the remaining mail, and prune again"
		}
		return out, nil
	})
}

func explainPruneError(done Pruned, outcome string, err error) error {
	if sqlitefile.IsFull(err) {
		err = errNoSpaceToPrune
	}
	return fmt.Errorf("removed %s, %s: %w", display.Plural(done.Removed, "message"), outcome, err)
}

// withReservedSpace releases the reserve while prune runs.
func (o Options) withReservedSpace(prune func() (Pruned, error)) (Pruned, error) {
	released, err := hostdb.ReleaseReserve(o.Home)
	if err != nil {
		o.warnOfReserve(err)
	}
	out, err := prune()
	if released == 0 {
		return out, err
	}
	freedOnlyPages := out.Removed > 0 && out.Warning != "" // they are inside host.db, but new mail passes through the WAL
	if err := hostdb.RestoreReserve(o.Home, released, freedOnlyPages); err != nil {
		o.warnOfReserve(err)
	}
	return out, err
}

func (o Options) warnOfReserve(err error) {
	o.logger().Warn("cannot reserve disk space, so prune may fail on a full disk", "err", err)
}
