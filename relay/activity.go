package relay

import (
	"sync/atomic"
	"time"
)

// Activity is a relay's recent traffic, in slots of [ActivitySlot], oldest first. The
// last slot is still being counted.
type Activity struct {
	Accepted []int64 `json:"accepted"` // items, one for each target
	Pulled   []int64 `json:"pulled"`   // items
	// The totals count from the start of the process.
	TotalAccepted int64 `json:"total_accepted"`
	TotalPulled   int64 `json:"total_pulled"`
	TotalAcked    int64 `json:"total_acked"`
}

// The length and number of the slots in an [Activity].
const (
	ActivitySlot  = 10 * time.Second
	ActivitySlots = 60
)

// activity counts what went through this process. Nobody waits here.
type activity struct {
	accepted, pulled meter
	acked            atomic.Int64
	counts           counts
	sampler          sampler
	fullQueues       fullQueues
}

// meter counts in slots. A slot holds the number of its time in the upper half
// and what was counted in the lower, so that one swap starts it anew.
type meter struct {
	total atomic.Int64
	slots [ActivitySlots]atomic.Uint64
}

func slotOf(now time.Time) uint32 { return uint32(now.Unix() / int64(ActivitySlot/time.Second)) }

func (m *meter) add(now time.Time, n int64) {
	m.total.Add(n)
	at := slotOf(now)
	s := &m.slots[at%ActivitySlots]
	for {
		old := s.Load()
		next := uint64(at)<<32 | uint64(uint32(n))
		if uint32(old>>32) == at {
			next = old + uint64(uint32(n))
		}
		if s.CompareAndSwap(old, next) {
			return
		}
	}
}

func (m *meter) lately(now time.Time) []int64 {
	list := make([]int64, ActivitySlots)
	at := slotOf(now)
	for i := range list {
		slot := at - uint32(ActivitySlots-1-i)
		if v := m.slots[slot%ActivitySlots].Load(); uint32(v>>32) == slot {
			list[i] = int64(uint32(v))
		}
	}
	return list
}

// count notes the effects that were committed.
func (a *activity) count(now time.Time, effects []Effect) {
	var accepted, acked, expired, discarded int64
	for _, e := range effects {
		switch e.Kind {
		case Accepted:
			accepted++
		case Acked:
			acked += e.Count
		case Expired:
			expired++
		case Discarded:
			discarded++
		}
	}
	if accepted > 0 {
		a.accepted.add(now, accepted)
	}
	if acked > 0 {
		a.acked.Add(acked)
	}
	if expired > 0 {
		a.counts.expired.Add(expired)
	}
	if discarded > 0 {
		a.counts.discarded.Add(discarded)
	}
}

// Activity returns the recent traffic of this process. It does not read the store.
func (r *Relay) Activity() Activity { return r.activity.at(r.clock()) }

func (a *activity) at(now time.Time) Activity {
	return Activity{
		Accepted: a.accepted.lately(now), Pulled: a.pulled.lately(now),
		TotalAccepted: a.accepted.total.Load(), TotalPulled: a.pulled.total.Load(), TotalAcked: a.acked.Load(),
	}
}
