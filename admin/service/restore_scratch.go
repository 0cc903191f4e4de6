package service

import (
	"cmp"
	"context"
	"errors"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
)

// claimedPlan is a plan that holds a claim from backup.Folder.ClaimScratch for its files.
type claimedPlan struct {
	RestorePlan
	claim   context.Context // the plan's context, which also ends when mail needs the space
	release func(error) error
	explain func(error) error // adds advice to an error about disk space
}

// planWithClaim makes a plan whose files cost no backup. The plan is dropped if mail needs their
// space, also while it awaits confirmation.
func (l *Local) planWithClaim(ctx context.Context, id string, a admin.RestoreAction, progress func(string, int64, int64)) (claimed RestorePlan, err error) {
	l.backups.SetRestoring(a.File)
	advisor := l.Reclaimer(a.Actor)
	advisor.Source = a.File
	releaseSpace := l.backups.HoldSpace(ctx)
	ctx, releaseClaim := l.o.Backups.ClaimScratch(ctx, true)
	releaseSource := l.backups.Use(a.File)
	release := func(err error) error {
		releaseSource()
		err = releaseClaim(err)
		releaseSpace(!a.DryRun && errors.Is(cmp.Or(err, context.Cause(ctx)), backup.ErrNoSpace))
		return advisor.Explain(err)
	}
	defer func() {
		if claimed == nil {
			err = release(err)
		}
	}()
	plan, err := l.o.Process.PlanRestore(ctx, id, a, progress)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() {
		if errors.Is(context.Cause(ctx), backup.ErrNoSpace) {
			l.parts.Restores.cancel(id, "the plan was dropped to leave disk space for mail"+advisor.Advice())
		}
	})
	return claimedPlan{plan, ctx, release, advisor.Explain}, nil
}

func (p claimedPlan) Prepare(_ context.Context, actor string) error {
	preparer, ok := p.RestorePlan.(RestorePreparer)
	if !ok {
		return nil
	}
	err := preparer.Prepare(p.claim, actor)
	if err != nil && p.claim.Err() != nil {
		return p.explain(context.Cause(p.claim))
	}
	return err
}

func (p claimedPlan) Discard() {
	p.RestorePlan.Discard()
	_ = p.release(nil) // it has no error of its own
}

func (p claimedPlan) Restart(actor string, done func(restore.Receipt, error)) {
	p.RestorePlan.Restart(actor, func(receipt restore.Receipt, err error) {
		_ = p.release(nil) // mail cannot stop the restore itself, so err stays
		done(receipt, err)
	})
}
