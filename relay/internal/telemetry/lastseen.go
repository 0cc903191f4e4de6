package telemetry

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/bounded"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	// SeenEvery is the shortest time between two writes of one host's last-seen time.
	SeenEvery = time.Hour
	// seenBatch is the number of hosts that one heartbeat saves.
	seenBatch = 1000
)

// LastSeen keeps the time of each host's last authenticated request. Call SetLimit first.
// Only one goroutine at a time may save sightings.
type LastSeen struct {
	mu    sync.Mutex
	limit int
	hosts map[wire.PublicKey]seenHost
	due   []wire.PublicKey // hosts to save, in the order in which they became due
}

// seenHost is a host's last-seen time in memory and in the store, in Unix milliseconds.
type seenHost struct {
	at, stored int64
	due        bool
}

// SetLimit sets the number of hosts that are kept in memory.
func (s *LastSeen) SetLimit(hosts int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.limit = hosts
	if s.hosts == nil {
		s.hosts = map[wire.PublicKey]seenHost{}
	}
}

// Record notes a host's request.
func (s *LastSeen) Record(key wire.PublicKey, now time.Time) {
	ms := now.UnixMilli()
	s.mu.Lock()
	defer s.mu.Unlock()
	h, known := s.hosts[key]
	if known && ms <= h.at {
		return
	}
	h.at = ms
	if !h.due && ms-h.stored >= SeenEvery.Milliseconds() {
		h.due = true
		s.due = append(s.due, key)
	}
	bounded.Put(s.hosts, s.limit, key, h) // rotations leave unused keys behind
}

// Remove drops a host from memory.
func (s *LastSeen) Remove(key wire.PublicKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.hosts, key)
}

// Time returns a host's last-seen time in memory, or zero.
func (s *LastSeen) Time(key wire.PublicKey) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h, ok := s.hosts[key]; ok {
		return time.UnixMilli(h.at).UTC()
	}
	return time.Time{}
}

// Sightings is a batch of last-seen times to save.
type Sightings []*sighting

type sighting struct {
	key    wire.PublicKey
	at     time.Time
	stored time.Time // the time in the store after the save
}

// Due returns the next batch to save.
func (s *LastSeen) Due() (batch Sightings) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range s.due[:min(len(s.due), seenBatch)] {
		batch = append(batch, &sighting{key: key, at: time.UnixMilli(s.hosts[key].at).UTC()})
	}
	return batch
}

// MarkSaved records that the transaction that saved a batch has committed.
func (s *LastSeen) MarkSaved(batch Sightings) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.due = s.due[len(batch):]
	for _, x := range batch {
		if h, ok := s.hosts[x.key]; ok {
			h.stored, h.due = x.stored.UnixMilli(), false
			s.hosts[x.key] = h
		}
	}
}

// Save writes the batch. It reads first, because a write drops what was prefetched.
func (batch Sightings) Save(tx store.Tx) error {
	tx.Prefetch(func() {
		for _, x := range batch {
			_, _ = tx.Enrolment(x.key)
			_, _ = tx.Seen(x.key)
		}
	})
	var due Sightings
	for _, x := range batch {
		if isDue, err := x.isDue(tx); err != nil {
			return err
		} else if isDue {
			due = append(due, x)
		}
	}
	for _, x := range due {
		x.stored = x.at
		if err := ignoreNotFound(tx.SetSeen(x.key, x.at)); err != nil {
			return err
		}
	}
	return nil
}

// isDue reports whether to store a last-seen time, which it is not if the stored one is less than
// an hour older. That one may be from before a restart, or from another replica.
func (s *sighting) isDue(v store.Reader) (bool, error) {
	if s.at.UnixMilli() == 0 { // evicted from memory
		return false, nil
	}
	e, err := v.Enrolment(s.key)
	if err != nil || e.Purged() { // removed since the batch was listed
		return false, ignoreNotFound(err)
	}
	s.stored, err = v.Seen(s.key)
	return s.at.Sub(s.stored) >= SeenEvery, err
}

// Merge saves the next batch in a shared store, perTx hosts at a time. It first reads
// which times no other replica has stored, to keep its transactions short.
func (s *LastSeen) Merge(ctx context.Context, env *Env, perTx int) error {
	for chunk := range slices.Chunk(s.Due(), perTx) {
		var due Sightings
		err := env.View(ctx, func(v store.Reader) (err error) {
			v.Prefetch(func() {
				for _, x := range chunk {
					_, _ = v.Seen(x.key)
				}
			})
			due = nil
			for _, x := range chunk {
				if x.stored, err = v.Seen(x.key); err != nil {
					return err
				}
				if x.at.Sub(x.stored) >= SeenEvery {
					due = append(due, x)
				}
			}
			return nil
		})
		if err == nil && len(due) > 0 {
			err = env.Update(ctx, due.Save)
		}
		if err != nil {
			return err
		}
		s.MarkSaved(chunk)
	}
	return nil
}
