package service

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
)

// Hold implements [admin.API].
func (l *Local) Hold(ctx context.Context, a admin.ItemAction) (admin.ItemResult, error) {
	return applyToItems(ctx, a, reasonRequired, l.withSpace(l.o.Relay.Hold, a.DryRun))
}

// Release implements [admin.API].
func (l *Local) Release(ctx context.Context, a admin.ItemAction) (admin.ItemResult, error) {
	return applyToItems(ctx, a, reasonOptional, l.withSpace(l.o.Relay.Release, a.DryRun))
}

// Discard implements [admin.API].
func (l *Local) Discard(ctx context.Context, a admin.ItemAction) (admin.ItemResult, error) {
	return applyToItems(ctx, a, reasonRequired, l.o.Relay.Discard)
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
func applyToItems(ctx context.Context, a admin.ItemAction, needsReason bool, apply itemsFunc) (r admin.ItemResult, err error) {
	if err := a.Validate(needsReason); err != nil {
		return r, err
	}
	list, err := apply(ctx, a.Items, a.ForRelay(a.DryRun))
	if err != nil {
		return r, translateError(err)
	}
	r = admin.ItemResult{Outcomes: list, DryRun: a.DryRun}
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

// ChangeMailBatch implements [admin.API].
func (l *Local) ChangeMailBatch(ctx context.Context, a admin.MailBatchAction) (relay.MailBatch, error) {
	if err := validateHostAction(a.HostAction, a.Op != relay.MailRelease); err != nil {
		return relay.MailBatch{}, err
	}
	var b relay.MailBatch
	err := l.backups.RetryWithSpace(ctx, a.DryRun, func() (err error) {
		b, err = l.o.Relay.ChangeSenderMail(ctx, a.Key, a.Op, a.After, a.ForRelay(a.DryRun))
		return err
	})
	return b, translateError(err)
}
