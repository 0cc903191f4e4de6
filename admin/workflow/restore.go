package workflow

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/store"
)

const (
	restorePoll = 100 * time.Millisecond
	// planSilence is how long a relay that is planning may fail to respond.
	planSilence = 30 * time.Second
	// A relay may be away for restartSilence, plus restartFactor times as long as its plan took,
	// which does the same work as the restore.
	restartSilence = 2 * time.Minute
	restartFactor  = 10
	cancelTimeout  = 5 * time.Second
)

// ErrRestoreUnknown means that [Restore] stopped waiting for a restore that it had requested.
var ErrRestoreUnknown = errors.New("the restore was requested, and may have happened or still happen: check agentmbx relay status and agentmbx relay log --op restore before you repeat it")

// Restore has a running relay check a backup, and passes the plan to confirm. If that returns
// nil, the relay restarts and restores, and Restore returns once it serves again. A dry run
// returns the plan instead. After any error but ErrRestoreUnknown, the store is unchanged.
//
// svc must keep working after the restart, as a client of the admin API does.
func Restore(ctx context.Context, svc admin.API, a admin.RestoreAction, confirm func(plan backup.RestoreReceipt) error, progress func(stage string, done, total int64)) (backup.RestoreReceipt, error) {
	began := time.Now()
	state, err := svc.PlanRestore(ctx, a)
	if err != nil {
		return backup.RestoreReceipt{}, err
	}
	if progress == nil {
		progress = func(string, int64, int64) {}
	}
	r := restoreRun{svc, admin.RestoreDecision{Action: a.Action, ID: state.ID}, progress}
	plan, err := r.awaitPlan(ctx)
	took := time.Since(began)
	if err == nil && !a.DryRun {
		err = confirm(plan)
	}
	if err != nil {
		r.cancel(ctx)
		return backup.RestoreReceipt{}, err
	}
	if a.DryRun {
		return plan, nil
	}
	return r.restart(ctx, plan, restartSilence+restartFactor*took)
}

// restoreRun is one call of Restore.
type restoreRun struct {
	svc      admin.API
	decision admin.RestoreDecision
	progress func(stage string, done, total int64)
}

var errRestoreForgotten = errors.New("the relay was stopped or crashed before it had restored the backup, and serves its old store: repeat the restore")

func (r restoreRun) awaitPlan(ctx context.Context) (backup.RestoreReceipt, error) {
	for heard := time.Now(); backoff.Sleep(ctx, restorePoll) == nil; {
		state, err := r.svc.RestoreState(ctx, r.decision.ID)
		switch {
		case err == nil && state.Phase != admin.RestorePlanning:
			return restoreResult(state)
		case err == nil:
			heard = time.Now()
			r.progress(state.Stage, state.Done, state.Total)
		case errors.Is(err, admin.ErrNotFound):
			return backup.RestoreReceipt{}, errRestoreForgotten
		case errors.Is(err, admin.ErrRefused), time.Since(heard) > planSilence:
			return backup.RestoreReceipt{}, fmt.Errorf("%w; nothing was restored", err)
		}
	}
	return backup.RestoreReceipt{}, errors.New("interrupted; nothing was restored")
}

// restart confirms the plan, and waits for the outcome.
func (r restoreRun) restart(ctx context.Context, plan backup.RestoreReceipt, timeout time.Duration) (none backup.RestoreReceipt, _ error) {
	state, err := r.svc.ConfirmRestore(ctx, r.decision)
	if errors.Is(err, admin.ErrNotFound) {
		return none, errRestoreForgotten
	}
	if err != nil && !errors.Is(err, store.ErrUnknownOutcome) {
		r.cancel(ctx)
		return none, fmt.Errorf("%w; nothing was restored", err)
	}
	accepted := err == nil // so no other restore can have come first
	for began := time.Now(); ; {
		switch {
		case err == nil && state.Phase == admin.RestoreDone:
			return restoreResult(state)
		case err == nil && state.Phase == admin.RestoreFailed:
			return none, admin.ErrorOfKind(state.Code, state.Error+"; the relay serves its old store")
		case errors.Is(err, admin.ErrNotFound):
			return none, errRestoreForgotten
		case accepted && errors.Is(err, admin.ErrRevokedByRestore): // only the restored store can say so
			plan.To, plan.Rollback, plan.RollbackBytes, plan.Undo = r.decision.ID, "", 0, "" // the copy's name is unknown
			plan.Warnings = append(plan.Warnings, err.Error()+"; these figures are the plan's: for the final ones, run agentmbx relay log --op restore")
			return plan, nil
		case errors.Is(err, admin.ErrRefused): // the token was revoked, or lost with a damaged store
			return none, fmt.Errorf("%v; %w", err, ErrRestoreUnknown)
		case time.Since(began) > timeout:
			return none, errors.Join(err, fmt.Errorf("the relay is not back after %s: see its process log; %w", timeout.Round(time.Second), ErrRestoreUnknown))
		}
		r.progress(fmt.Sprintf("the relay is restarting (%s)", time.Since(began).Round(time.Second)), 0, 0)
		if backoff.Sleep(ctx, restorePoll) != nil {
			return none, fmt.Errorf("interrupted; %w", ErrRestoreUnknown)
		}
		state, err = r.svc.RestoreState(ctx, r.decision.ID)
		if err == nil && state.Phase == admin.RestorePlanned { // the confirmation was lost on its way
			state, err = r.svc.ConfirmRestore(ctx, r.decision)
		}
	}
}

func (r restoreRun) cancel(ctx context.Context) {
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), cancelTimeout)
	defer stop()
	_, _ = r.svc.CancelRestore(ctx, r.decision) // otherwise the plan expires
}

func restoreResult(state admin.RestoreState) (backup.RestoreReceipt, error) {
	switch {
	case state.Phase == admin.RestoreFailed:
		return backup.RestoreReceipt{}, admin.ErrorOfKind(state.Code, state.Error)
	case state.Receipt == nil:
		return backup.RestoreReceipt{}, fmt.Errorf("the relay reports the restore as %q, without details", state.Phase)
	}
	return *state.Receipt, nil
}
