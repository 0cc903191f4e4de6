package telemetry

import (
	"context"
	"encoding/json"
	"errors"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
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

// Counts is the traffic since the process started. Accepted counts one copy per target,
// and includes the relay's own notices. Duplicates and Refused count each pushed item
// once.
type Counts struct {
	Accepted, Duplicates, Pulled, Acked, Expired, Discarded int64
	// Refused is keyed by the entries of ClassNames.
	Refused map[string]int64
}

// Traffic counts the items that passed through this process. It never blocks.
type Traffic struct {
	Accepted, Pulled                      Meter
	Acked, Duplicates, Expired, Discarded atomic.Int64
	Rejected                              [len(ClassNames)]atomic.Int64 // by Class
}

// Meter counts in time slots. A slot has its number in the upper 32 bits and its count in
// the lower 32, so that one compare-and-swap can reuse it for a later time.
type Meter struct {
	total atomic.Int64
	slots [ActivitySlots]atomic.Uint64
}

func slotOf(now time.Time) uint32 { return uint32(now.Unix() / int64(ActivitySlot/time.Second)) }

// Add counts n items at the given time.
func (m *Meter) Add(now time.Time, n int64) {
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

func (m *Meter) recentSlots(now time.Time) []int64 {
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

// Counts returns the totals since the process started.
func (t *Traffic) Counts() Counts {
	c := Counts{
		Accepted: t.Accepted.total.Load(), Duplicates: t.Duplicates.Load(), Pulled: t.Pulled.total.Load(), Acked: t.Acked.Load(),
		Expired: t.Expired.Load(), Discarded: t.Discarded.Load(), Refused: make(map[string]int64, len(ClassNames)),
	}
	for class, name := range ClassNames {
		c.Refused[name] = t.Rejected[class].Load()
	}
	return c
}

// Activity returns the recent traffic of this process.
func (t *Traffic) Activity(now time.Time) Activity {
	return Activity{
		Accepted: t.Accepted.recentSlots(now), Pulled: t.Pulled.recentSlots(now),
		TotalAccepted: t.Accepted.total.Load(), TotalPulled: t.Pulled.total.Load(), TotalAcked: t.Acked.Load(),
	}
}

// entryActivity is the kind of entry that holds the activityReport of one process.
const entryActivity = "activity"

// maxReports bounds the processes whose entries are read.
const maxReports = 1000

// activityReport is a replica's Activity up to and including a slot.
type activityReport struct {
	Slot uint32 `json:"slot"`
	Activity
}

// Publish stores the recent traffic of this process for the other replicas.
func (t *Traffic) Publish(ctx context.Context, env *Env, now time.Time) error {
	report := activityReport{slotOf(now), t.Activity(now)}
	if report.TotalAccepted+report.TotalPulled+report.TotalAcked == 0 {
		return nil
	}
	return env.Update(ctx, func(tx store.Tx) error {
		return store.PutEntry(tx, entryActivity, env.Process, report, ActivitySlots*ActivitySlot)
	})
}

// TotalActivity adds the traffic that other replicas have published to that of this process.
func (t *Traffic) TotalActivity(shared store.SharedReader, process string, now time.Time) (Activity, error) {
	sum := t.Activity(now)
	storeNow, errNow := shared.Now()
	entries, err := shared.Entries(entryActivity, "", maxReports)
	for _, e := range entries {
		var peer activityReport
		if e.Key == process || !e.Expires.After(storeNow) || json.Unmarshal(e.Value, &peer) != nil {
			continue
		}
		age := int(int32(slotOf(now) - peer.Slot))
		addSlots(sum.Accepted, peer.Accepted, age)
		addSlots(sum.Pulled, peer.Pulled, age)
		sum.TotalAccepted += peer.TotalAccepted
		sum.TotalPulled += peer.TotalPulled
		sum.TotalAcked += peer.TotalAcked
	}
	return sum, errors.Join(errNow, err)
}

// addSlots adds to sum the slots of a list that ends age slots earlier.
func addSlots(sum, list []int64, age int) {
	for i, n := range list {
		if j := i - age; j >= 0 && j < len(sum) {
			sum[j] += n
		}
	}
}
