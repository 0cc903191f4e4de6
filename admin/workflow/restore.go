package workflow

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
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
func Restore(ctx context.Context, svc admin.API, a admin.RestoreAction, confirm func(plan restore.Receipt) error, progress func(stage string, done, total int64)) (restore.Receipt, error) {
	planned, err := PlanRestore(ctx, svc, a, progress)
	if err != nil || a.DryRun {
		return planned.Receipt, err
	}
	if err := confirm(planned.Receipt); err != nil {
		planned.Cancel(ctx)
		return restore.Receipt{}, err
	}
	return planned.Confirm(ctx, a.Action)
}

// PlannedRestore is a restore that the relay has checked, and that waits for Confirm or Cancel.
type PlannedRestore struct {
	Receipt restore.Receipt // the result of a dry run

	run  restoreRun
	took time.Duration
}

// PlanRestore is the first half of [Restore], for a caller that cannot wait in a callback for the
// operator's decision. progress also receives the progress of Confirm.
func PlanRestore(ctx context.Context, svc admin.API, a admin.RestoreAction, progress func(stage string, done, total int64)) (PlannedRestore, error) {
	began := time.Now()
	state, err := svc.PlanRestore(ctx, a)
	if err != nil {
		return PlannedRestore{}, err
	}
	if progress == nil {
		progress = func(string, int64, int64) {}
	}
	r := restoreRun{svc, admin.RestoreDecision{Action: a.Action, ID: state.ID}, progress}
	plan, err := r.awaitPlan(ctx)
	if err != nil {
		r.cancel(ctx)
		return PlannedRestore{}, err
	}
	return PlannedRestore{plan, r, time.Since(began)}, nil
}

// Confirm is the second half of [Restore]. The relay log records a with the request.
func (p PlannedRestore) Confirm(ctx context.Context, a admin.Action) (restore.Receipt, error) {
	p.run.decision.Action = a
	return p.run.restart(ctx, p.Receipt, restartSilence+restartFactor*p.took)
}

// Cancel asks the relay to discard the plan, even if ctx is done.
func (p PlannedRestore) Cancel(ctx context.Context) { p.run.cancel(ctx) }

// restoreRun is one call of Restore.
type restoreRun struct {
	svc      admin.API
	decision admin.RestoreDecision
	progress func(stage string, done, total int64)
}

var errRestoreForgotten = errors.New("the relay was stopped or crashed before it had restored the backup, and serves its old store: repeat the restore")

func (r restoreRun) awaitPlan(ctx context.Context) (restore.Receipt, error) {
	for heard := time.Now(); backoff.Sleep(ctx, restorePoll) == nil; {
		state, err := r.svc.RestoreState(ctx, r.decision.ID)
		switch {
		case err == nil && state.Phase != admin.RestorePlanning:
			return restoreResult(state)
		case err == nil:
			heard = time.Now()
			r.progress(state.Stage, state.Done, state.Total)
		case errors.Is(err, errkind.ErrNotFound):
			return restore.Receipt{}, errRestoreForgotten
		case errors.Is(err, errkind.ErrRefused), time.Since(heard) > planSilence:
			return restore.Receipt{}, fmt.Errorf("%w; nothing was restored", err)
		}
	}
	return restore.Receipt{}, errors.New("interrupted; nothing was restored")
}

// restart confirms the plan, and waits for the outcome.
func (r restoreRun) restart(ctx context.Context, plan restore.Receipt, timeout time.Duration) (none restore.Receipt, _ error) {
	state, err := r.svc.ConfirmRestore(ctx, r.decision)
	if errors.Is(err, errkind.ErrNotFound) {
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
		case errors.Is(err, errkind.ErrNotFound):
			return none, errRestoreForgotten
		case accepted && errors.Is(err, admin.ErrRevokedByRestore): // only the restored store can say so
			plan.To, plan.Rollback, plan.RollbackBytes, plan.Undo = r.decision.ID, "", 0, "" // the copy's name is unknown
			plan.Warnings = append(plan.Warnings, err.Error()+"; these figures are the plan's: for the final ones, run agentmbx relay log --op restore")
			return plan, nil
		case errors.Is(err, errkind.ErrRefused): // the token was revoked, or lost with a damaged store
			return none, fmt.Errorf("%v; %w", err, ErrRestoreUnknown)
		case time.Since(began) > timeout:
			return none, errors.Join(err, fmt.Errorf("the relay is not back after %s: see its process log; %w", timeout.Round(time.Second), ErrRestoreUnknown))
		}
		if err == nil && state.Stage != "" { // it still serves
			r.progress(state.Stage, state.Done, state.Total)
		} else {
			r.progress(fmt.Sprintf("the relay is restarting (%s)", time.Since(began).Round(time.Second)), 0, 0)
		}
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

func restoreResult(state admin.RestoreState) (restore.Receipt, error) {
	switch {
	case state.Phase == admin.RestoreFailed:
		return restore.Receipt{}, admin.ErrorOfKind(state.Code, state.Error)
	case state.Receipt == nil:
		return restore.Receipt{}, fmt.Errorf("the relay reports the restore as %q, without details", state.Phase)
	}
	return *state.Receipt, nil
}
