package workflow

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// SenderMailPlan applies Op to all the mail that a host has sent. A dry run only counts it.
type SenderMailPlan struct {
	admin.HostAction
	Op    relay.MailOp
	Block bool      // block the host first
	Until time.Time // as in BlockAction
}

// SenderMailResult counts the mail that [ChangeSenderMail] changed.
type SenderMailResult struct {
	Block   *admin.HostResult `json:"-"` // nil if no block was applied
	Items   int64             `json:"items"`
	Bytes   int64             `json:"bytes"`
	Queues  int               `json:"queues"`
	Skipped map[string]int    `json:"skipped,omitempty"` // unchanged items by problem
	DryRun  bool              `json:"dry_run,omitempty"`
}

// Summary returns a text such as "320 items (1.2 MiB) in 2 queues".
func (r SenderMailResult) Summary() string {
	return fmt.Sprintf("%s (%s) in %s", display.Plural(r.Items, "item"), display.Size(r.Bytes), display.Plural(r.Queues, "queue"))
}

// ChangeSenderMail carries out a plan in batches, and passes the running count of items to
// progress unless that is nil. Skipped items are an error. After any error, the result counts
// only the confirmed batches, and the call is safe to repeat.
func ChangeSenderMail(ctx context.Context, svc admin.API, p SenderMailPlan, progress func(items int64)) (SenderMailResult, error) {
	r := SenderMailResult{DryRun: p.DryRun}
	if p.Block {
		blocked, err := svc.Block(ctx, admin.BlockAction{HostAction: p.HostAction, Until: p.Until})
		if err != nil {
			return r, err
		}
		r.Block = &blocked
	}
	// A target that rotates its key can move its queue behind the cursor, so a pass that finds
	// mail is followed by another. The number is limited, because the host may still be sending.
	queues := map[wire.PublicKey]bool{}
	for range 3 {
		before := r.Items
		r.Skipped = map[string]int{}
		if err := r.runPass(ctx, svc, admin.MailBatchAction{HostAction: p.HostAction, Op: p.Op}, queues, progress); err != nil {
			return r, err
		}
		foundNothing := r.Items == before && r.Skipped[relay.ProblemGone] == 0
		if p.DryRun || foundNothing {
			break
		}
	}
	delete(r.Skipped, relay.ProblemGone)
	if len(r.Skipped) > 0 {
		problem := slices.Min(slices.Collect(maps.Keys(r.Skipped)))
		return r, fmt.Errorf("%w: skipped %s: %s", errkind.ErrRefused, display.Plural(r.Skipped[problem], "item"), problem)
	}
	return r, nil
}

func (r *SenderMailResult) runPass(ctx context.Context, svc admin.API, a admin.MailBatchAction, queues map[wire.PublicKey]bool, progress func(int64)) error {
	for {
		b, err := svc.ChangeMailBatch(ctx, a)
		if err != nil {
			return err
		}
		for _, target := range b.Targets {
			queues[target] = true
		}
		for problem, n := range b.Skipped {
			r.Skipped[problem] += n
		}
		r.Items, r.Bytes, r.Queues = r.Items+b.Items, r.Bytes+b.Bytes, len(queues)
		if progress != nil {
			progress(r.Items)
		}
		if b.Next.Target.IsZero() {
			return nil
		}
		a.After = b.Next
	}
}
