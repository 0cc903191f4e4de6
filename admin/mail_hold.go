package admin

import (
	"context"

	"github.com/agentmbx/agentmbx/relay"
)

// ItemAction holds, releases or discards up to [relay.MaxItems] items in one
// transaction. A hold or release moves at most [relay.MaxActionBytes] per call.
type ItemAction struct {
	Action
	Items  []relay.ItemRef `json:"items"`
	DryRun bool            `json:"dry_run,omitempty"`
}

// ItemResult has one outcome for each item of an [ItemAction].
type ItemResult struct {
	Outcomes []relay.Outcome `json:"outcomes"`
	Done     int             `json:"done"`
	Failed   int             `json:"failed"`
	Later    int             `json:"later,omitempty"` // not attempted because of relay.MaxActionBytes; call again for these
	DryRun   bool            `json:"dry_run,omitempty"`
}

// OutcomeText returns the text to display for the Problem or Notice of a
// [relay.Outcome]. The values themselves are fixed, because programs compare them.
func OutcomeText(value string) string {
	switch value {
	case relay.ProblemSenderFull:
		return "the notice does not fit in its sender's queue: raise the sender's quota, or retry after the sender pulls"
	case relay.NoticeBefore:
		return "already sent"
	}
	return value
}

// Hold implements [API].
func (l *Local) Hold(ctx context.Context, a ItemAction) (ItemResult, error) {
	return a.applyToItems(ctx, reasonRequired, l.withSpace(l.o.Relay.Hold, a.DryRun))
}

// Release implements [API].
func (l *Local) Release(ctx context.Context, a ItemAction) (ItemResult, error) {
	return a.applyToItems(ctx, reasonOptional, l.withSpace(l.o.Relay.Release, a.DryRun))
}

// Discard implements [API].
func (l *Local) Discard(ctx context.Context, a ItemAction) (ItemResult, error) {
	return a.applyToItems(ctx, reasonRequired, l.o.Relay.Discard)
}

type itemsFunc func(context.Context, []relay.ItemRef, relay.Action) ([]relay.Outcome, error)

// withSpace lets old backups make way for the mail that move copies, except in a dry run.
func (l *Local) withSpace(move itemsFunc, dryRun bool) itemsFunc {
	return func(ctx context.Context, items []relay.ItemRef, a relay.Action) (list []relay.Outcome, err error) {
		err = l.backups.RetryWithSpace(ctx, dryRun, func() (err error) {
			list, err = move(ctx, items, a)
			return err
		})
		return list, err
	}
}

// applyToItems validates the action, calls apply on its items and counts the outcomes. The
// relay validates the items themselves.
func (a ItemAction) applyToItems(ctx context.Context, needsReason bool, apply itemsFunc) (r ItemResult, err error) {
	if err := a.validate(needsReason); err != nil {
		return r, err
	}
	list, err := apply(ctx, a.Items, a.toRelayAction(a.DryRun))
	if err != nil {
		return r, translateError(err)
	}
	r = ItemResult{Outcomes: list, DryRun: a.DryRun}
	for _, o := range list {
		switch {
		case o.Done:
			r.Done++
		case o.Problem == relay.ProblemLater:
			r.Later++
		default:
			r.Failed++
		}
	}
	return r, nil
}
