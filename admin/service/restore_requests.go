package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// restorePlanLife is how long a plan, and any download, is kept for its confirmation.
const restorePlanLife = 15 * time.Minute

// planStopTimeout limits the wait for a cancelled plan, whose backup may be on a share that hangs.
const planStopTimeout = 5 * time.Second

// planAbandonedAfter is how long an unfinished plan must go without a request for its state
// before another plan may replace it.
const planAbandonedAfter = 5 * time.Second

// RestorePlan is a restore that the serving process has checked; see Process.PlanRestore.
type RestorePlan interface {
	// Preview returns what the restore would do.
	Preview() restore.Receipt
	// Check returns why the plan can no longer be carried out.
	Check(ctx context.Context) error
	// Restart makes the process stop its relay, restore, call done, and start the relay again.
	// It does not wait for that.
	Restart(actor string, done func(restore.Receipt, error))
	// Discard removes the files of a plan that will not be carried out.
	Discard()
}

// RestorePreparer is a [RestorePlan] that has work to do between its confirmation and Restart.
type RestorePreparer interface {
	// Prepare runs while the relay serves. If it fails, the plan is discarded without a restart.
	Prepare(ctx context.Context, actor string) error
}

// Restores has the requests to restore a running relay. A process passes the same one to each
// of its relays. It is only in memory, so neither a crash nor a snapshot can repeat a request.
// The zero value is ready to use.
type Restores struct {
	mu        sync.Mutex
	recent    []*restoreRequest // oldest first
	confirmed *restoreRequest   // until the relay has restarted
	stopped   bool
	planning  chan struct{} // closed when the newest plan has been made or prepared; nil before the first
}

// restoreRequest is one request to restore. Restores.mu guards it. Its state follows from
// state.Phase, from whether it has a plan, and from whether it is Restores.confirmed:
//
//	phase       plan  confirmed  meaning                        next
//	planning    no    no         the backup is being checked    planned, failed
//	planned     no    no         a finished dry run             none
//	planned     yes   no         it awaits confirmation         restarting, failed
//	restarting  no    yes        Prepare runs, then Restart     done, failed
//	done        no    at first   the store was replaced         none
//	failed      no    see below  the store was not changed      none
//
// At most one request is planning, one has a plan, and one is confirmed. The code that takes the
// plan must discard it or carry it out.
//
// A cancellation, the plan's expiry, a later restore and Restores.Stop all call drop. That fails a
// request with a plan at once. One whose check is running fails when the check returns. After
// the confirmation, only Stop can drop a request, and only until Prepare has returned.
//
// A confirmed request blocks new ones. If Prepare fails, it is no longer confirmed. After Restart,
// it stays confirmed until the next relay calls resume, which reports any failure.
type restoreRequest struct {
	state  admin.RestoreState
	action admin.Action
	force  bool
	polled time.Time               // when its state was last read
	cancel context.CancelCauseFunc // ends the planning or the preparation
	ctx    context.Context
	log    *slog.Logger
	plan   RestorePlan // nil unless it awaits confirmation
	expiry *time.Timer // of plan
}

func (r *restoreRequest) fail(err error) {
	r.state.Phase, r.state.Error, r.state.Code = admin.RestoreFailed, err.Error(), admin.Kind(err)
}

func (r *restoreRequest) clearProgress() { r.state.Stage, r.state.Done, r.state.Total = "", 0, 0 }

// drop ends a request, unless the relay is already stopping for it.
func (r *restoreRequest) drop(why string) {
	err := errkind.Refused(errors.New(why + "; nothing was restored"))
	r.cancel(err)
	if r.plan != nil {
		r.takePlan().Discard()
		r.fail(err)
	}
}

func (r *restoreRequest) takePlan() (plan RestorePlan) {
	r.expiry.Stop()
	plan, r.plan = r.plan, nil
	return plan
}

func (s *Restores) find(id string) *restoreRequest {
	if i := slices.IndexFunc(s.recent, func(r *restoreRequest) bool { return r.state.ID == id }); i >= 0 {
		return s.recent[i]
	}
	return nil
}

// checkIdle refuses a call while a plan is being made.
func (s *Restores) checkIdle() error {
	if i := slices.IndexFunc(s.recent, func(r *restoreRequest) bool { return r.state.Phase == admin.RestorePlanning }); i >= 0 {
		return fmt.Errorf("%w: the relay is checking a restore for %s: try again when it has finished", errkind.ErrRefused, s.recent[i].action.Actor)
	}
	return nil
}

type planFunc func(ctx context.Context, id string, progress func(stage string, done, total int64)) (RestorePlan, error)

// begin makes a plan in the background. Unless it is a dry run, it replaces one that awaits
// confirmation, whose operator may have lost the connection.
func (s *Restores) begin(a admin.RestoreAction, log *slog.Logger, makePlan planFunc) (admin.RestoreState, error) {
	awaitPlanning(s.dropAbandoned())
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.confirmed != nil || s.stopped {
		return admin.RestoreState{}, fmt.Errorf("%w: the relay is already restarting or stopping", errkind.ErrRefused)
	}
	if err := s.checkIdle(); err != nil {
		return admin.RestoreState{}, err
	}
	if !a.DryRun {
		s.dropAll("a later restore by " + a.Actor + " has replaced this plan")
	}
	if len(s.recent) == recentRestores {
		s.recent[0].drop("the plan has expired")
		s.recent = slices.Delete(s.recent, 0, 1)
	}
	ctx, cancel := context.WithCancelCause(context.Background())
	id := uuid.NewString()
	r := &restoreRequest{state: admin.RestoreState{ID: id, Phase: admin.RestorePlanning}, action: a.Action, force: a.Force, polled: time.Now(), cancel: cancel, ctx: ctx, log: log}
	s.recent = append(s.recent, r)
	var plan RestorePlan
	s.runCheck(log, func() (err error) {
		plan, err = makePlan(ctx, id, func(stage string, done, total int64) {
			s.mu.Lock()
			defer s.mu.Unlock()
			r.state.Stage, r.state.Done, r.state.Total = stage, done, total
		})
		return err
	}, func(err error) { s.endPlanning(ctx, r, plan, a.DryRun, err) })
	return r.state, nil
}

// runCheck runs check in the background, and passes its result to end with s.mu held.
func (s *Restores) runCheck(log *slog.Logger, check func() error, end func(error)) {
	ended := make(chan struct{})
	s.planning = ended
	go func() {
		defer close(ended)
		var err error
		defer func() {
			if p := recover(); p != nil { // a malformed backup must not end the relay
				log.Error("checking a restore panicked", "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
				err = errors.New("internal error: see the relay's log")
			}
			s.mu.Lock()
			defer s.mu.Unlock()
			end(err)
		}()
		err = check()
	}()
}

func (s *Restores) endPlanning(ctx context.Context, r *restoreRequest, plan RestorePlan, dryRun bool, err error) {
	id := r.state.ID
	r.state = admin.RestoreState{ID: id}
	if err == nil {
		r.state.Phase, r.state.Receipt = admin.RestorePlanned, new(plan.Preview())
		r.plan, r.expiry = plan, time.AfterFunc(restorePlanLife, func() { s.cancel(id, "the plan has expired") })
		if dryRun || ctx.Err() != nil {
			r.takePlan().Discard()
		}
	}
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		r.fail(err)
	}
}

// confirm calls record and restarts the relay, if the plan awaits that. It calls record again if
// the plan then fails without a restart.
func (s *Restores) confirm(ctx context.Context, a admin.RestoreDecision, record func(*restoreRequest)) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.find(a.ID)
	switch {
	case r == nil:
		return nil
	case r.state.Phase == admin.RestorePlanning, r.state.Phase == admin.RestorePlanned && r.plan == nil:
		return fmt.Errorf("%w: an unfinished plan or a dry run cannot be confirmed", errkind.ErrRefused)
	case r.plan == nil:
		return nil
	}
	// A later dry run uses the restore's work folder, and might not end in time.
	if err := s.checkIdle(); err != nil {
		return err
	}
	plan := r.takePlan()
	if err := plan.Check(ctx); err != nil {
		plan.Discard()
		r.fail(err)
		return nil
	}
	s.confirmed, r.action, r.state.Phase = r, a.Action, admin.RestoreRestarting
	record(r)
	preparer, ok := plan.(RestorePreparer)
	if !ok {
		s.restart(r, plan)
		return nil
	}
	s.runCheck(r.log, func() error { return preparer.Prepare(r.ctx, a.Actor) }, func(err error) {
		r.clearProgress()
		if err := cmp.Or(context.Cause(r.ctx), err); err != nil {
			plan.Discard()
			r.fail(err)
			record(r)
			s.confirmed = nil
			return
		}
		s.restart(r, plan)
	})
	return nil
}

func (s *Restores) restart(r *restoreRequest, plan RestorePlan) {
	r.log.Info("restarting to restore a backup", "actor", r.action.Actor, "file", r.state.Receipt.Source)
	plan.Restart(r.action.Actor, func(receipt restore.Receipt, err error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		r.clearProgress()
		if err != nil {
			r.fail(err)
		} else {
			r.state.Phase, r.state.Receipt = admin.RestoreDone, &receipt
		}
	})
}

func (s *Restores) cancel(id, why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.find(id); r != nil && r != s.confirmed {
		r.drop(why)
	}
}

func (s *Restores) dropAll(why string) {
	for _, r := range s.recent {
		r.drop(why)
	}
}

func (s *Restores) stateOf(id string) (admin.RestoreState, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.find(id); r != nil {
		r.polled = time.Now()
		return r.state, true
	}
	return admin.RestoreState{}, false
}

// Stop discards the plans that the relay is not stopping for, and refuses new ones until
// [Local.Started] is called. Call it before the store is closed.
func (s *Restores) Stop() {
	s.mu.Lock()
	s.stopped = true
	s.dropAll("the relay has restarted")
	planning := s.planning
	s.mu.Unlock()
	awaitPlanning(planning)
}

// dropAbandoned cancels an unfinished plan whose operator has gone, and then returns s.planning.
func (s *Restores) dropAbandoned() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.recent {
		if r.state.Phase == admin.RestorePlanning && time.Since(r.polled) >= planAbandonedAfter {
			r.drop("a later restore has replaced this plan")
			return s.planning
		}
	}
	return nil
}

// awaitPlanning waits for a cancelled plan to end, if there is one.
func awaitPlanning(planning <-chan struct{}) {
	if planning == nil {
		return
	}
	select {
	case <-planning:
	case <-time.After(planStopTimeout):
	}
}

// resume undoes Stop, and calls failed if the restore that caused the restart has failed.
func (s *Restores) resume(failed func(*restoreRequest)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.confirmed != nil && s.confirmed.state.Phase == admin.RestoreFailed {
		failed(s.confirmed)
	}
	s.confirmed, s.stopped = nil, false
}
