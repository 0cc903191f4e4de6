package load

import (
	"encoding/hex"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// sender is a host that makes one push at a time.
type sender struct {
	*Host
	next int               // index of the next target
	last map[*target]int64 // the highest accepted seq for each target
}

// batch is the items of one push, all for the same target.
type batch struct {
	items   []client.Item
	tracked []*item   // the state of each item
	due     time.Time // start of its latency measurement
	tries   int
}

// sendBatch makes one push and reports whether the sender may make another.
func (r *loadRun) sendBatch(sender int, due time.Time) bool {
	s := r.senders[sender]
	n := r.claimItems()
	if n == 0 {
		return false
	}
	t := r.pickTarget(s, n)
	if t == nil {
		return false
	}
	b := r.newBatch(s, t, n)
	b.due = due
	if due.IsZero() {
		b.due = time.Now()
	}
	t.trackBatch(b)
	r.counts.pushed.Add(int64(n))
	r.pushBatch(s, t, b)
	return true
}

// claimItems returns the size of the next push, or 0 if all of --items have been claimed.
func (r *loadRun) claimItems() int {
	if r.Items == 0 {
		return r.Batch
	}
	taken := r.counts.claimed.Add(int64(r.Batch)) - int64(r.Batch)
	return int(max(0, min(int64(r.Batch), r.Items-taken)))
}

// pickTarget reserves backlog for n items at the next target that has capacity, and waits
// if none has. It returns nil once sending has stopped.
func (r *loadRun) pickTarget(s *sender, n int) *target {
	for {
		changed := r.backlogShrank.nextSignal()
		for range r.targets {
			t := r.targets[s.next]
			s.next = (s.next + 1) % len(r.targets)
			if t.reserveBacklog(n, r.Backlog) {
				return t
			}
		}
		select {
		case <-changed:
		case <-r.schedule.Sending.Done():
			return nil
		}
	}
}

func (r *loadRun) newBatch(s *sender, t *target, n int) *batch {
	b := &batch{items: make([]client.Item, n), tracked: make([]*item, n)}
	for i := range n {
		number, id, w := r.mail.Next()
		b.tracked[i] = &item{number: number, id: id, hash: wire.Hash(w), from: s}
		b.items[i] = client.Item{Kind: wire.KindEnvelope, ID: id, Target: t.Pub, Wire: w}
	}
	return b
}

// pushBatch pushes a batch. Like a real host, it resends the same batch until it gets a response.
func (r *loadRun) pushBatch(s *sender, t *target, b *batch) {
	for a := (attempt{what: "push"}); ; {
		a.beginTry()
		b.tries = a.tries
		results, err := r.client.Push(r.requestCtx, s.caller(), b.items)
		if err == nil {
			now := time.Now()
			r.recordResponse(now)
			r.latencies.recent.Add(now.Sub(b.due))
			if r.isMeasured(b.due) {
				r.latencies.push.Add(now.Sub(b.due))
			}
			if r.handlePushResults(s, t, b, results, now) {
				_ = r.Pause(r.schedule.Sending, limitPause) // back off from the limit
			}
			return
		}
		if !r.waitToRetry(&a, err) {
			for _, it := range b.tracked {
				t.markUnknown(r, it)
			}
			r.counts.unanswered.Add(int64(len(b.tracked)))
			return
		}
	}
}

// limitPause is how long a sender waits after one of the relay's limits rejects an item.
const limitPause = 250 * time.Millisecond

// handlePushResults records the results of a push and reports whether a limit rejected any item.
func (r *loadRun) handlePushResults(s *sender, t *target, b *batch, results []client.PushResult, now time.Time) (limited bool) {
	for i, it := range b.tracked {
		res := &results[i]
		why, rejected := strings.CutPrefix(res.Status, "rejected:")
		switch {
		case rejected:
			limited = r.rejections.countItem(why) || limited
			t.markRejected(r, it)
		case res.Status == "accepted" || res.Status == "duplicate":
			seq, ok := r.verifyAccept(t, it, res)
			if !ok {
				t.markUnknown(r, it)
				continue
			}
			if res.Status == "duplicate" {
				r.counts.duplicates.Add(1)
				if !r.mayBeRepeat(b.tries) {
					r.faults.addFault(FaultFalseDuplicate, it.id)
				}
			} else {
				r.counts.accepted.Add(1)
			}
			if seq <= s.last[t] {
				r.faults.addFault(FaultAcceptOrder, it.id)
			}
			s.last[t] = max(seq, s.last[t])
			r.counts.bytes.Add(int64(len(b.items[i].Wire)))
			t.markAccepted(r, it, seq, now)
		default:
			r.faults.addFault(FaultNoResult, it.id)
			t.markUnknown(r, it)
		}
	}
	r.stopIfTooManyFaults()
	return limited
}

// verifyAccept checks that an accept has the relay's original key and epoch, and describes
// exactly this item.
func (r *loadRun) verifyAccept(t *target, it *item, res *client.PushResult) (seq int64, ok bool) {
	a, err := wire.VerifyAccept(res.Accept, res.Sig, r.key)
	if err != nil {
		r.faults.addFault(FaultForged, it.id)
		return 0, false
	}
	if a.Epoch != r.epoch || a.SenderPubkey != it.from.Pub || a.ItemID != it.id || len(a.Targets) != 1 ||
		a.Targets[0].HostPubkey != t.Pub || a.Targets[0].Seq < 1 || a.Targets[0].WireHash != hex.EncodeToString(it.hash[:]) {
		r.faults.addFault(FaultAccept, it.id)
		return 0, false
	}
	return a.Targets[0].Seq, true
}
