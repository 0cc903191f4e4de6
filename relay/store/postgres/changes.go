package postgres

import "time"

// changeBits are the bits of writer.stamp that a routine commit keeps. Every other commit, and
// every commit of an earlier release, sets the whole stamp at random. The package comment explains
// the stamps and the ring.
const changeBits = -1 << 32

// Changes implements store.ChangeCounter.
func (s *Store) Changes() uint64 { return s.changes.Load() }

// recordStamp counts a change if stamp shows one. An outdated stamp only causes extra reads.
func (s *Store) recordStamp(stamp int64) {
	if (s.seenStamp.Swap(stamp)^stamp)&changeBits != 0 {
		s.changes.Add(1)
	}
}

// commitCovers is how long a commit replaces polls. It just exceeds the pause between a replica's renewals.
const commitCovers = 2700 * time.Millisecond

// maySkipPoll reports whether a recent commit has shown what a poll would: the database works,
// and there are no wake-ups. An occasional poll still keeps up with the ring.
func (w *watcher) maySkipPoll() bool {
	last, committed := w.recent.Load(), w.committedAt.Load()
	return w.listening.Load() && w.store.Problem() == nil && last != nil && committed != nil &&
		last.changes == w.store.Changes() && time.Since(*committed) < commitCovers && time.Since(last.at) < 15*time.Second
}

func (t *tx) MarkRoutine() { t.routine = true }
