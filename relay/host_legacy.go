package relay

import (
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// An AgentMBX 0.5.x host neither republishes its sender list after a restore nor splits a
// push that is too large. The relay makes it do both by changing the info that it gets.
const (
	// smallBatchLife must exceed a 0.5.x host's longest retry backoff, which is an hour.
	smallBatchLife = 2 * time.Hour
	// maxAskDoublings limits the wait between two requests for a sender list to 18 hours.
	maxAskDoublings = 16
)

// legacyState is kept in the store, so that replicas share it and a restart keeps it. Its
// JSON is a stored format.
type legacyState struct {
	ListEpoch string `json:"list_epoch,omitempty"` // the epoch in which the host last published its sender list

	AskedEpoch string    `json:"asked_epoch,omitempty"` // the epoch in which Asks were counted
	Asks       int       `json:"asks,omitempty"`
	AskedAt    time.Time `json:"asked_at,omitzero"`

	Batch   int64     `json:"batch,omitempty"` // the max_batch to advertise
	BatchAt time.Time `json:"batch_at,omitzero"`

	MovedTo string `json:"moved_to,omitempty"` // the announced URL that the host uses; kept for hosts of every version
}

// batchLimit returns the smaller batch to advertise, or 0 if there is none.
func (s legacyState) batchLimit(now time.Time) int64 {
	if now.Sub(s.BatchAt).Abs() >= smallBatchLife {
		return 0
	}
	return s.Batch
}

// shouldAskForList reports whether to make the host enrol again now. The wait doubles each
// time, so a host that cannot enrol, or never publishes, still gets its mail.
func (s legacyState) shouldAskForList(epoch string, now time.Time) bool {
	if s.ListEpoch == epoch {
		return false
	}
	wait := time.Second << min(max(s.Asks-1, 0), maxAskDoublings)
	return s.AskedEpoch != epoch || now.Sub(s.AskedAt).Abs() >= wait
}

func readLegacyState(v store.Reader, key wire.PublicKey) (legacyState, error) {
	return store.StateJSON[legacyState](v, state.LegacyHost+key.String())
}

func (r *Relay) viewLegacyState(ctx context.Context, key wire.PublicKey) (legacyState, error) {
	s, err := store.View(ctx, r.store, func(v store.Reader) (legacyState, error) { return readLegacyState(v, key) })
	return s, storeError(err)
}

// editLegacyState changes the state of a live host. It does nothing for any other key, so
// the rows are bounded by the enrolments.
func (tx *txn) editLegacyState(key wire.PublicKey, edit func(*legacyState)) error {
	if _, err := liveEnrolment(tx, key, store.ErrNotFound); err != nil {
		return ignoreNotFound(err)
	}
	s, err := readLegacyState(tx, key)
	if err != nil {
		return err
	}
	edit(&s)
	return store.SetStateJSON(tx, state.LegacyHost+key.String(), s)
}

// markListCurrent records that a host has published its sender list in this epoch.
func (tx *txn) markListCurrent(key wire.PublicKey) error {
	in, err := tx.Info()
	if err != nil {
		return err
	}
	return tx.editLegacyState(key, func(s *legacyState) { s.ListEpoch = in.Epoch })
}

// LegacyInfo is [Relay.Info] for a caller that may be a 0.5.x host. It lowers Limits.MaxBatch
// after [Relay.ShrinkBatch]. If the caller's sender list dates from an earlier epoch, it omits
// You now and then, which makes such a host enrol again and publish its list.
func (r *Relay) LegacyInfo(ctx context.Context, caller Caller) (Info, error) {
	in, err := r.Info(ctx, &caller)
	if err != nil {
		return in, err
	}
	var ask bool
	now := r.now()
	err = r.view(ctx, func(v store.Reader) error {
		s, err := readLegacyState(v, caller.Key)
		if batch := s.batchLimit(now); batch > 0 {
			in.Limits.MaxBatch = min(in.Limits.MaxBatch, batch)
		}
		// A hosted relay has no 0.5.x hosts, because they cannot present a token.
		if err == nil && !r.admission.hasSessions() && s.shouldAskForList(in.Epoch, now) {
			_, ask, err = v.SenderCount(caller.Key)
		}
		return err
	})
	if err != nil || !ask {
		return in, err
	}
	err = r.update(ctx, func(tx *txn) error {
		return tx.editLegacyState(caller.Key, func(s *legacyState) {
			if s.AskedEpoch != in.Epoch {
				s.Asks = 0
			}
			s.AskedEpoch, s.Asks, s.AskedAt = in.Epoch, s.Asks+1, now
		})
	})
	if isStoreFull(err) || errors.Is(err, store.ErrUnavailable) {
		return in, nil // the host could not enrol or publish now, but it may be able to pull
	}
	in.You = nil
	return in, err
}

// ShrinkBatch makes [Relay.LegacyInfo] advertise a smaller batch to a host for two hours.
// Repeating it writes to the store only once in ten minutes, unless the batch has grown.
func (r *Relay) ShrinkBatch(ctx context.Context, host Candidate, batch int64) error {
	s, err := r.viewLegacyState(ctx, host.Key)
	recentlyStored := s.Batch == batch && r.now().Sub(s.BatchAt).Abs() < 10*time.Minute
	if err != nil || host.refusal != nil || recentlyStored {
		return err
	}
	return r.storeBatch(ctx, host.Key, batch)
}

// GrowBatch raises a batch that [Relay.ShrinkBatch] lowered, if the caller filled it with
// the items that it pushed. A smaller push proves nothing, because larger items may be
// waiting for their retry.
func (r *Relay) GrowBatch(ctx context.Context, caller Caller, pushed, batch int64) error {
	s, err := r.viewLegacyState(ctx, caller.Key)
	if err != nil {
		return err
	}
	if current := s.batchLimit(r.now()); current == 0 || pushed < current || batch <= current {
		return nil
	}
	return r.storeBatch(ctx, caller.Key, batch)
}

func (r *Relay) storeBatch(ctx context.Context, key wire.PublicKey, batch int64) error {
	return r.update(ctx, func(tx *txn) error {
		return tx.editLegacyState(key, func(s *legacyState) { s.Batch, s.BatchAt = batch, r.now() })
	})
}
