package relay

import (
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// When a host was last there is noted in memory with each hop that verifies, and
// stored with the heartbeat: of each host at most once in seenEvery, of seenBatch
// hosts at a time.
const (
	seenEvery = time.Hour
	seenBatch = 1000
)

type seen struct {
	most int // hosts remembered
	mu   sync.Mutex
	at   map[wire.PublicKey]sighting
	due  []wire.PublicKey // to be stored, the first noted first
}

// sighting has times in Unix milliseconds.
type sighting struct {
	at, stored int64
	due        bool
}

func newSeen(most int) *seen { return &seen{most: most, at: map[wire.PublicKey]sighting{}} }

func (s *seen) setLimit(most int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.most = most
}

func (s *seen) note(key wire.PublicKey, now time.Time) {
	ms := now.UnixMilli()
	s.mu.Lock()
	defer s.mu.Unlock()
	m, known := s.at[key]
	if known && ms <= m.at {
		return
	}
	if !known && len(s.at) >= s.most {
		s.forgetOne()
	}
	m.at = ms
	if !m.due && ms-m.stored >= seenEvery.Milliseconds() {
		m.due = true
		s.due = append(s.due, key)
	}
	s.at[key] = m
}

// forgetOne makes room: keys come and go with rotations, and the store has those
// that stay.
func (s *seen) forgetOne() {
	for key := range s.at {
		delete(s.at, key)
		return
	}
}

func (s *seen) remove(key wire.PublicKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.at, key)
}

func (s *seen) last(key wire.PublicKey) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	if m, ok := s.at[key]; ok {
		return time.UnixMilli(m.at).UTC()
	}
	return time.Time{}
}

// sightingOf is a host to be stored.
type sightingOf struct {
	key        wire.PublicKey
	at, stored time.Time // stored: what the store has then
}

// batch lists the hosts that are to be stored next.
func (s *seen) batch() []sightingOf {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := make([]sightingOf, 0, min(len(s.due), seenBatch))
	for _, key := range s.due[:cap(list)] {
		list = append(list, sightingOf{key: key, at: time.UnixMilli(s.at[key].at).UTC()})
	}
	return list
}

// stored notes that a batch is in the store.
func (s *seen) stored(list []sightingOf) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.due = s.due[len(list):]
	for _, l := range list {
		if m, ok := s.at[l.key]; ok {
			m.stored, m.due = l.stored.UnixMilli(), false
			s.at[l.key] = m
		}
	}
}

// saw stores a batch.
func (c *change) saw(list []sightingOf) error {
	for i := range list {
		if err := c.sawHost(&list[i]); err != nil {
			return err
		}
	}
	return nil
}

// sawHost stores a last-seen time, unless the stored one is less than an hour older.
// That one may be from before a restart, or from another replica.
func (c *change) sawHost(l *sightingOf) error {
	if l.at.UnixMilli() == 0 { // evicted from memory
		return nil
	}
	e, err := c.Enrolment(l.key)
	if err != nil || e.Purged() { // removed since the batch was listed
		return present(err)
	}
	if l.stored, err = c.Seen(l.key); err != nil || l.at.Sub(l.stored) < seenEvery {
		return err
	}
	l.stored = l.at
	return present(c.SetSeen(l.key, l.at))
}

// LastSeen returns the time of a host's last authenticated request, or zero if there
// was none. The time is saved about once an hour per host, so it may be an hour too
// early after a restart, or if another replica served the request.
func (r *Relay) LastSeen(v store.Reader, key wire.PublicKey) (time.Time, error) {
	stored, err := v.Seen(key)
	if err != nil {
		return stored, err
	}
	if at := r.seen.last(key); at.After(stored) {
		return at, nil
	}
	return stored, nil
}

// IdleSince reports whether a host has neither enrolled nor made a request since the
// given time. On a shared store it adds a margin of an hour, because another replica
// may not have saved the host's last-seen time yet.
func (r *Relay) IdleSince(v store.Reader, e store.Enrolment, since time.Time) (bool, error) {
	at, err := r.LastSeen(v, e.Key)
	if r.Shared() && !at.IsZero() {
		at = at.Add(seenEvery)
	}
	return err == nil && at.Before(since) && e.EnrolledAt.Before(since), err
}
