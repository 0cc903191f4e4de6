package load

import (
	"encoding/hex"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// sender is a host that pushes, one push at a time.
type sender struct {
	*Host
	next int               // the target whose turn it is
	last map[*target]int64 // the highest seq accepted there
}

// batch is one push: items for one target.
type batch struct {
	items []relayclient.Item
	known []*item   // what is known of each
	due   time.Time // from when its latency counts
	tries int
}

// send makes one push and reports whether the sender may make another.
func (r *run) send(sender int, due time.Time) bool {
	s := r.senders[sender]
	n := r.claim()
	if n == 0 {
		return false
	}
	t := r.pick(s, n)
	if t == nil {
		return false
	}
	b := r.fill(s, t, n)
	b.due = due
	if due.IsZero() {
		b.due = time.Now()
	}
	t.expect(b)
	r.counts.pushed.Add(int64(n))
	r.push(s, t, b)
	return true
}

// claim takes the items of the next push; 0 when all of --items are taken.
func (r *run) claim() int {
	if r.Items == 0 {
		return r.Batch
	}
	taken := r.counts.claimed.Add(int64(r.Batch)) - int64(r.Batch)
	return int(max(0, min(int64(r.Batch), r.Items-taken)))
}

// pick takes room for n items at the next target that has it, and waits while
// none has. It returns nil when no push is to begin any more.
func (r *run) pick(s *sender, n int) *target {
	for {
		bell := r.room.wait()
		for range r.targets {
			t := r.targets[s.next]
			s.next = (s.next + 1) % len(r.targets)
			if t.reserve(n, r.Backlog) {
				return t
			}
		}
		select {
		case <-bell:
		case <-r.schedule.Sending.Done():
			return nil
		}
	}
}

func (r *run) fill(s *sender, t *target, n int) *batch {
	b := &batch{items: make([]relayclient.Item, n), known: make([]*item, n)}
	for i := range n {
		number, id, w := r.mail.Next()
		b.known[i] = &item{number: number, id: id, hash: wire.Hash(w), from: s}
		b.items[i] = relayclient.Item{Kind: wire.KindEnvelope, ID: id, Target: t.Pub, Wire: w}
	}
	return b
}

// push hands a batch to the relay until it is answered: one that was not is the
// same batch again, as hosts do it.
func (r *run) push(s *sender, t *target, b *batch) {
	for a := (attempt{what: "push"}); ; {
		a.begin()
		b.tries = a.tries
		results, err := r.client.Push(r.calls, s.caller(), b.items)
		if err == nil {
			now := time.Now()
			r.answered(now)
			r.times.recent.Add(now.Sub(b.due))
			if r.measured(b.due) {
				r.times.push.Add(now.Sub(b.due))
			}
			if r.settle(s, t, b, results, now) {
				_ = r.Pause(r.schedule.Sending, limitPause) // not to hammer what refuses
			}
			return
		}
		if !r.again(&a, err) {
			for _, it := range b.known {
				t.doubt(r, it)
			}
			r.counts.unanswered.Add(int64(len(b.known)))
			return
		}
	}
}

// limitPause follows an answer that a limit of the relay gave.
const limitPause = 250 * time.Millisecond

// settle takes in the answer to a push. limited tells that a limit of the relay
// refused an item.
func (r *run) settle(s *sender, t *target, b *batch, results []relayclient.PushResult, now time.Time) (limited bool) {
	for i, it := range b.known {
		res := &results[i]
		why, rejected := strings.CutPrefix(res.Status, "rejected:")
		switch {
		case rejected:
			limited = r.refused.item(why) || limited
			t.reject(r, it)
		case res.Status == "accepted" || res.Status == "duplicate":
			seq, ok := r.verify(t, it, res)
			if !ok {
				t.doubt(r, it)
				continue
			}
			if res.Status == "duplicate" {
				r.counts.duplicates.Add(1)
				if !r.mayBeRepeat(b.tries) {
					r.faults.note(FaultUnasked, it.id)
				}
			} else {
				r.counts.accepted.Add(1)
			}
			if seq <= s.last[t] {
				r.faults.note(FaultAcceptOrder, it.id)
			}
			s.last[t] = max(seq, s.last[t])
			r.counts.bytes.Add(int64(len(b.items[i].Wire)))
			t.accept(r, it, seq, now)
		default:
			r.faults.note(FaultNoResult, it.id)
			t.doubt(r, it)
		}
	}
	r.tooMany()
	return limited
}

// verify checks an accept: that the relay signed it with the key it had at the
// start, in that epoch, about this very item.
func (r *run) verify(t *target, it *item, res *relayclient.PushResult) (seq int64, ok bool) {
	a, err := wire.VerifyAccept(res.Accept, res.Sig, r.key)
	if err != nil {
		r.faults.note(FaultForged, it.id)
		return 0, false
	}
	if a.Epoch != r.epoch || a.SenderPubkey != it.from.Pub || a.ItemID != it.id || len(a.Targets) != 1 ||
		a.Targets[0].HostPubkey != t.Pub || a.Targets[0].Seq < 1 || a.Targets[0].WireHash != hex.EncodeToString(it.hash[:]) {
		r.faults.note(FaultAccept, it.id)
		return 0, false
	}
	return a.Targets[0].Seq, true
}
