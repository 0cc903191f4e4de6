package relay

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// entryFullQueues is the kind and the key of the entry in which replicas list the
// queues that their pushes found nearly full.
const entryFullQueues = "full-queues"

// queueHint is an element of that list.
type queueHint struct {
	QuotaSubject
	Sender     wire.PublicKey `json:"sender,omitzero"`
	NotedAt    time.Time      `json:"noted_at"`
	RejectedAt time.Time      `json:"rejected_at,omitzero"`
	Rejected   store.Usage    `json:"rejected,omitzero"`
}

// hints lists the watched queues. The caller holds f.mu.
func (f *fullQueues) hints() (list []queueHint) {
	for id, w := range f.watched {
		list = append(list, queueHint{id.QuotaSubject, id.sender, w.notedAt, w.rejectedAt, w.rejected})
	}
	return list
}

// addHints merges hints, keeping the most recently noted queues. The caller holds f.mu.
func (f *fullQueues) addHints(list []queueHint) {
	list = append(f.hints(), list...)
	slices.SortFunc(list, func(a, b queueHint) int { return a.NotedAt.Compare(b.NotedAt) })
	for _, h := range list {
		if w := f.entry(queueID{h.QuotaSubject, h.Sender}, h.NotedAt); h.RejectedAt.After(w.rejectedAt) {
			w.rejectedAt, w.rejected = h.RejectedAt, h.Rejected
		}
	}
}

// readQueueHints adds the other replicas' hints to the watched queues.
func (r *Relay) readQueueHints(v store.Reader) error {
	shared, err := r.sharedReader(v)
	if shared == nil {
		return err
	}
	e, err := shared.Entry(entryFullQueues, entryFullQueues)
	if err != nil {
		return present(err)
	}
	f := &r.activity.fullQueues
	f.mu.Lock()
	defer f.mu.Unlock()
	var list []queueHint
	// Reading the same hints again would bring back the queues that have drained since.
	if !bytes.Equal(e.Value, f.lastHints) && json.Unmarshal(e.Value, &list) == nil {
		f.lastHints = e.Value
		f.addHints(list)
	}
	return nil
}

// mergeFullQueues stores the watched queues, if a push has noted one since the last call.
func (r *Relay) mergeFullQueues(ctx context.Context) error {
	f := &r.activity.fullQueues
	if !f.noted.Swap(false) {
		return nil
	}
	err := r.update(ctx, func(c *change) error {
		if err := r.readQueueHints(c); err != nil {
			return err
		}
		now := r.now()
		f.mu.Lock()
		list := slices.DeleteFunc(f.hints(), func(h queueHint) bool { return now.Sub(h.NotedAt) >= rejectionLasts })
		f.mu.Unlock()
		return putEntry(sharedTx(c), entryFullQueues, entryFullQueues, list, rejectionLasts)
	})
	if err != nil {
		f.noted.Store(true)
	}
	return err
}

// entryActivity is the kind of entry that holds the activityReport of one process.
const entryActivity = "activity"

// maxActivityReports bounds the processes that TotalActivity reads.
const maxActivityReports = 1000

// activityReport is a replica's Activity up to and including a slot.
type activityReport struct {
	Slot uint32 `json:"slot"`
	Activity
}

func (r *Relay) publishActivity(ctx context.Context) error {
	now := r.clock()
	report := activityReport{slotOf(now), r.activity.at(now)}
	if report.TotalAccepted+report.TotalPulled+report.TotalAcked == 0 {
		return nil
	}
	return r.update(ctx, func(c *change) error {
		return putEntry(sharedTx(c), entryActivity, r.process, report, ActivitySlots*ActivitySlot)
	})
}

// TotalActivity is [Relay.Activity] for all replicas of a shared store. It includes the
// traffic of each other replica up to its last heartbeat, until 10 minutes after that.
func (r *Relay) TotalActivity(v store.Reader) (Activity, error) {
	now := r.clock()
	sum := r.activity.at(now)
	shared, err := r.sharedReader(v)
	if shared == nil {
		return sum, err
	}
	storeNow, errNow := shared.Now()
	entries, err := shared.Entries(entryActivity, "", maxActivityReports)
	for _, e := range entries {
		var peer activityReport
		if e.Key == r.process || !e.Expires.After(storeNow) || json.Unmarshal(e.Value, &peer) != nil {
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
