package service

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// countingPlan counts what the serving process is asked to do.
type countingPlan struct{ restarts, discards atomic.Int32 }

func (*countingPlan) Preview() restore.Receipt                       { return restore.Receipt{} }
func (*countingPlan) Check(context.Context) error                    { return nil }
func (p *countingPlan) Discard()                                     { p.discards.Add(1) }
func (p *countingPlan) Restart(string, func(restore.Receipt, error)) { p.restarts.Add(1) }

func (p *countingPlan) beginIn(s *Restores, a admin.RestoreAction) (admin.RestoreState, error) {
	defer synctest.Wait()
	return s.begin(a, slog.New(slog.DiscardHandler), func(context.Context, string, func(string, int64, int64)) (RestorePlan, error) { return p, nil })
}

func TestARestorePlanIsUsedOrDiscardedOnce(t *testing.T) {
	for _, tt := range []struct {
		name      string
		dryRun    bool
		meanwhile func(s *Restores, id string)
		restarts  int32
	}{
		{"confirmed", false, func(*Restores, string) {}, 1},
		{"a dry run", true, func(*Restores, string) {}, 0},
		{"cancelled", false, func(s *Restores, id string) { s.cancel(id, "cancelled") }, 0},
		{"expired", false, func(*Restores, string) { <-time.After(restorePlanLife + time.Second) }, 0},
		{"stopped", false, func(s *Restores, _ string) { s.Stop() }, 0},
		{"replaced", false, func(s *Restores, _ string) { new(countingPlan).beginIn(s, admin.RestoreAction{}) }, 0},
		{"beside a dry run", false, func(s *Restores, _ string) { new(countingPlan).beginIn(s, admin.RestoreAction{DryRun: true}) }, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, plan := &Restores{}, &countingPlan{}
			state, err := plan.beginIn(s, admin.RestoreAction{DryRun: tt.dryRun})
			testkit.NoError(t, err)
			tt.meanwhile(s, state.ID)
			for range 2 {
				if err := s.confirm(t.Context(), admin.RestoreDecision{ID: state.ID}, func(*restoreRequest) {}); (err != nil) != tt.dryRun {
					t.Errorf("%s: got %v; want an error only for a dry run", tt.name, err)
				}
			}
			if _, err := new(countingPlan).beginIn(s, admin.RestoreAction{}); tt.restarts > 0 && !errors.Is(err, errkind.ErrRefused) {
				t.Errorf("%s: a second restore: got %v; want a refusal", tt.name, err)
			}
			s.cancel(state.ID, "too late")
			s.Stop()
			if restarts, discards := plan.restarts.Load(), plan.discards.Load(); restarts != tt.restarts || restarts+discards != 1 {
				t.Errorf("%s: got %d restarts and %d discards; want %d and %d", tt.name, restarts, discards, tt.restarts, 1-tt.restarts)
			}
		})
	}
}

func TestStopEndsThePlanningOfARestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, plan := &Restores{}, &countingPlan{}
		state, err := s.begin(admin.RestoreAction{}, slog.New(slog.DiscardHandler), func(ctx context.Context, _ string, _ func(string, int64, int64)) (RestorePlan, error) {
			<-ctx.Done()
			return plan, nil
		})
		testkit.NoError(t, err)
		if _, err := new(countingPlan).beginIn(s, admin.RestoreAction{DryRun: true}); !errors.Is(err, errkind.ErrRefused) {
			t.Errorf("a second plan: got %v; want a refusal", err)
		}
		s.Stop()
		if state, _ = s.stateOf(state.ID); state.Phase != admin.RestoreFailed || plan.discards.Load() != 1 {
			t.Errorf("got %+v; want a failed and discarded plan", state)
		}
	})
}

func TestAnAbandonedRestorePlanIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Restores{}
		defer s.Stop()
		state, err := s.begin(admin.RestoreAction{}, slog.New(slog.DiscardHandler), func(ctx context.Context, _ string, _ func(string, int64, int64)) (RestorePlan, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		})
		testkit.NoError(t, err)
		<-time.After(planAbandonedAfter)
		s.stateOf(state.ID)
		if _, err := new(countingPlan).beginIn(s, admin.RestoreAction{}); !errors.Is(err, errkind.ErrRefused) {
			t.Errorf("while its operator waits: got %v; want a refusal", err)
		}
		<-time.After(planAbandonedAfter)
		_, err = new(countingPlan).beginIn(s, admin.RestoreAction{})
		testkit.NoError(t, err)
	})
}

// A backup folder on a share may hang in a call that no context ends.
func TestStopOutlastsAHungRestorePlan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, share := &Restores{}, make(chan error)
		_, err := s.begin(admin.RestoreAction{}, slog.New(slog.DiscardHandler), func(context.Context, string, func(string, int64, int64)) (RestorePlan, error) { return nil, <-share })
		testkit.NoError(t, err)
		s.Stop()
		share <- errors.New("timed out")
	})
}

// preparingPlan prepares until it receives a result.
type preparingPlan struct {
	countingPlan
	result chan error
}

func (p *preparingPlan) Prepare(ctx context.Context, _ string) error {
	select {
	case err := <-p.result:
		return err
	case <-ctx.Done():
		return nil
	}
}

func TestARelayRestartsOnlyAfterAPreparedRestore(t *testing.T) {
	for _, tt := range []struct {
		name     string
		end      func(s *Restores, result chan<- error)
		recorded string
		restarts int32
		isIdle   bool
	}{
		{"prepared", func(_ *Restores, result chan<- error) { result <- nil }, "[restarting]", 1, false},
		{"failed", func(_ *Restores, result chan<- error) { result <- backup.ErrBad }, "[restarting failed]", 0, true},
		{"stopped", func(s *Restores, _ chan<- error) { s.Stop() }, "[restarting failed]", 0, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, plan := &Restores{}, &preparingPlan{result: make(chan error)}
			defer s.Stop()
			state := testkit.Must(s.begin(admin.RestoreAction{}, slog.New(slog.DiscardHandler),
				func(context.Context, string, func(string, int64, int64)) (RestorePlan, error) { return plan, nil }))
			synctest.Wait()
			var recorded []string
			for range 2 {
				testkit.NoError(t, s.confirm(t.Context(), admin.RestoreDecision{ID: state.ID}, func(r *restoreRequest) { recorded = append(recorded, r.state.Phase) }))
			}
			s.cancel(state.ID, "too late")
			if _, err := new(countingPlan).beginIn(s, admin.RestoreAction{DryRun: true}); !errors.Is(err, errkind.ErrRefused) || plan.restarts.Load() > 0 {
				t.Errorf("%s: during the preparation: got %v and %d restarts; want a refusal and none", tt.name, err, plan.restarts.Load())
			}
			tt.end(s, plan.result)
			synctest.Wait()
			testkit.Equal(t, tt.name+": recorded", fmt.Sprint(recorded), tt.recorded)
			testkit.Equal(t, tt.name+": restarts", plan.restarts.Load(), tt.restarts)
			testkit.Equal(t, tt.name+": discards", plan.discards.Load(), 1-tt.restarts)
			_, err := new(countingPlan).beginIn(s, admin.RestoreAction{})
			testkit.Equal(t, tt.name+": accepts another plan", err == nil, tt.isIdle)
		})
	}
}
