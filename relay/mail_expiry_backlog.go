package relay

import (
	"cmp"
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
)

// SweepBacklog describes consecutive sweeps that left work, and together removed no more than
// arrived meanwhile. It is zero while sweeps finish or catch up.
type SweepBacklog struct {
	Sweeps int   `json:"sweeps"`
	Growth int64 `json:"growth"` // rows that arrived, less those that were removed
}

// ReadSweepBacklog returns the backlog after the last sweep. It reads one row.
func ReadSweepBacklog(v store.Reader) (SweepBacklog, error) {
	return store.StateJSON[SweepBacklog](v, state.SweepBacklog)
}

// updateBacklog adds the sweep to the stored backlog, or removes that if the sweep has finished or
// made up for the earlier ones.
func (s *sweep) updateBacklog(ctx context.Context, began time.Time) error {
	var old, next SweepBacklog
	err := s.r.view(ctx, func(v store.Reader) (err error) {
		if old, err = ReadSweepBacklog(v); err != nil || !s.total.More {
			return err
		}
		growth, err := s.measureGrowth(v, began)
		next = SweepBacklog{Sweeps: old.Sweeps + 1, Growth: old.Growth + growth}
		return err
	})
	if next.Growth < 0 {
		next = SweepBacklog{}
	}
	if err != nil || next == old {
		return err
	}
	return s.r.update(ctx, func(tx *txn) error {
		if next.Sweeps == 0 {
			return tx.SetState(state.SweepBacklog, nil)
		}
		return store.SetStateJSON(tx, state.SweepBacklog, next)
	})
}

// measureGrowth returns how much the unfinished kinds of work have grown since the sweep began.
// It is negative if they have shrunk.
func (s *sweep) measureGrowth(v store.Reader, began time.Time) (growth int64, err error) {
	ended := s.r.now()
	if s.itemsLeft {
		left, _, errLeft := countExpiring(v, s.now)
		due, _, errDue := countExpiring(v, s.now.Add(ended.Sub(began)))
		if err := cmp.Or(errLeft, errDue); err != nil {
			return 0, err
		}
		growth += due - left - s.total.Expired.sum()
	}
	if s.dedupLeft || s.dedupStuck { // counting these rows would read them all, but each accepted item adds one
		minutes, err := v.Rollups(time.Minute, began.Truncate(time.Minute), ended.Truncate(time.Minute))
		if err != nil {
			return 0, err
		}
		for _, m := range minutes {
			growth += m.Accepted
		}
		growth -= s.total.Pruned
	}
	if s.hostsLeft {
		growth -= s.total.Forgotten
	}
	return growth, nil
}
