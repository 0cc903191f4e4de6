package postgres

import (
	"math/rand/v2"
	"time"

	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

// hostsStamp is writer.hosts_stamp, which changes with every write to the tables of hosts. A commit
// adds to the bits of its scope, so the higher bits show that no wider change has happened. A carry only
// causes extra reads.
//
// A transfer sets the whole stamp at random.
type hostsStamp int64

// The lowest bits of the parts of a hostsStamp. Below them is the heartbeat's.
const (
	someHostsShift = 8
	allHostsShift  = 28
)

// after returns the stamp for a commit. The steps are random, so that commits which follow
// lost ones do not repeat their stamps.
func (s hostsStamp) after(scope tables.Scope) hostsStamp {
	step := 1 + rand.N[hostsStamp](256)
	switch scope {
	case tables.HeartbeatRow:
		return s + 1
	case tables.SomeHosts:
		return s + step<<someHostsShift
	case tables.AllHosts:
		return s + step<<allHostsShift
	}
	return s
}

// scopeSince returns the widest scope of the commits since an earlier stamp.
func (s hostsStamp) scopeSince(earlier hostsStamp) tables.Scope {
	switch changed := s ^ earlier; {
	case changed>>allHostsShift != 0:
		return tables.AllHosts
	case changed>>someHostsShift != 0:
		return tables.SomeHosts
	case changed != 0:
		return tables.HeartbeatRow
	}
	return tables.NoHosts
}

// version is the stamp without the heartbeats.
func (s hostsStamp) version() uint64 { return uint64(s) >> someHostsShift }

// changeBits are the bits of writer.stamp that a routine commit keeps. Every other commit, and
// every commit of an earlier release, sets the whole stamp at random. The package comment explains
// the stamps and the ring.
const changeBits = -1 << 32

// Changes implements store.Store.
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
