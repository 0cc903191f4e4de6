package load

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// target is a host that pulls and acknowledges, and knows what is to come.
type target struct {
	*Host
	after int64 // the highest seq seen; its own goroutine's

	mu      sync.Mutex
	items   map[uint64]*item    // by number: what is not over
	refused map[uint64]struct{} // by number: the last ones that the relay did not take
	open    int                 // of the items, those that take room
	ready   int                 // of them, accepted and not pulled
}

// maxRefused is how many refused items a target remembers. One that comes later
// all the same is told as a duplicate.
const maxRefused = 1000

// item is one item under way. The first five fields are set before it is pushed;
// the others are the target's.
type item struct {
	number uint64
	id     string
	hash   [32]byte
	from   *sender
	begun  time.Time // when its push was due

	acceptedAt time.Time
	seq        int64 // by its accept
	pulledSeq  int64
	accepted   bool
	settled    bool // its push is over
	pulled     bool
	acked      bool
	lost       bool
	room       bool // it takes room
}

// reserve takes room for n items.
func (t *target) reserve(n, most int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.open+n > most {
		return false
	}
	t.open += n
	return true
}

// expect says what is about to be pushed, in room that was reserved.
func (t *target) expect(b *batch) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, it := range b.known {
		it.begun, it.room = b.due, true
		t.items[it.number] = it
	}
}

// leave gives an item's room back, once.
func (t *target) leave(r *run, it *item) {
	if it.room {
		it.room = false
		t.open--
		r.room.ring()
	}
}

// accept notes that the relay holds an item.
func (t *target) accept(r *run, it *item, seq int64, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	it.accepted, it.settled, it.seq, it.acceptedAt = true, true, seq, now
	if !it.pulled {
		t.ready++
		return
	}
	if it.pulledSeq != seq {
		r.faults.note(FaultSeqDiffers, it.id)
	}
	if r.measured(it.begun) {
		r.times.delivery.Add(0) // it was there before its push was answered
	}
	if it.acked {
		delete(t.items, it.number)
	}
}

// reject notes that the relay does not take an item.
func (t *target) reject(r *run, it *item) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if it.pulled {
		r.faults.note(FaultRefused, it.id)
	}
	t.leave(r, it)
	delete(t.items, it.number)
	if len(t.refused) >= maxRefused {
		clear(t.refused)
	}
	t.refused[it.number] = struct{}{}
}

// doubt notes that nobody knows whether the relay holds an item.
func (t *target) doubt(r *run, it *item) {
	t.mu.Lock()
	defer t.mu.Unlock()
	it.settled = true
	t.leave(r, it)
	if it.acked {
		delete(t.items, it.number)
	}
}

// waiting reports whether the relay holds something that was not pulled.
func (t *target) waiting() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.ready > 0
}

// missed counts as lost what was accepted before a pull began that found the queue
// empty.
func (r *run) missed(t *target, began time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ready == 0 {
		return
	}
	for _, it := range t.items {
		if it.accepted && !it.pulled && !it.lost && !it.acceptedAt.After(began) {
			it.lost = true
			t.ready--
			t.leave(r, it)
			r.faults.note(FaultLost, it.id)
		}
	}
}

const (
	maxPage   = 500
	idlePause = 10 * time.Millisecond // after an empty page that came at once
)

// receive pulls and acknowledges until the queue is empty and nothing more is
// to come.
func (r *run) receive(t *target) {
	limit := min(r.limits.MaxPull, maxPage)
	for a := (attempt{what: "pull"}); ; {
		ctx, wait := r.polling, time.Duration(r.limits.MaxWaitS)*time.Second
		last := ctx.Err() != nil // nothing is being pushed any more
		if last {
			ctx, wait = r.calls, 0
		}
		known := t.waiting()
		a.begin()
		page, err := r.client.Pull(ctx, t.caller(), t.after, limit, r.epoch, wait)
		if err != nil {
			if !last && errors.Is(err, context.Canceled) && r.calls.Err() == nil { // a long poll that was ended
				a.tries = 0
				continue
			}
			if !r.again(&a, err) {
				r.counts.undrained.Add(1)
				return
			}
			continue
		}
		now, began := time.Now(), a.began
		a.tries = 0
		r.answered(now)
		if known && !last && r.measured(began) {
			r.times.pull.Add(now.Sub(began))
		}
		if len(page.Items) == 0 {
			r.missed(t, began)
			if last {
				r.look(t)
				return
			}
			if now.Sub(began) < idlePause {
				_ = r.Pause(r.polling, idlePause)
			}
			continue
		}
		fresh := t.take(r, page.Items, now)
		r.counts.pulled.Add(int64(len(fresh)))
		if r.tooMany() || !r.ack(t, fresh, len(page.Items)) {
			r.counts.undrained.Add(1)
			return
		}
	}
}

// take compares a page with what was sent and returns the items that came for the
// first time.
func (t *target) take(r *run, page []relayclient.PulledItem, now time.Time) []*item {
	t.mu.Lock()
	defer t.mu.Unlock()
	fresh := make([]*item, 0, len(page))
	for i := range page {
		p := &page[i]
		if p.Seq <= t.after {
			r.faults.note(FaultSeqBack, p.ID)
		}
		t.after = max(t.after, p.Seq)
		n, ours := r.mail.number(p.ID)
		it := t.items[n]
		_, refused := t.refused[n]
		switch {
		case !ours:
			r.faults.note(FaultForeign, p.ID)
			continue
		case refused:
			r.faults.note(FaultRefused, p.ID)
			continue
		case it == nil || it.pulled:
			r.faults.note(FaultDuplicated, p.ID)
			continue
		}
		if it.lost {
			r.faults.late(p.ID)
		} else if it.accepted {
			t.ready--
		}
		it.pulled, it.lost, it.pulledSeq = true, false, p.Seq
		fresh = append(fresh, it)
		switch {
		case !p.WireOK || p.Kind != wire.KindEnvelope || wire.Hash(p.Wire) != it.hash:
			r.faults.note(FaultChanged, p.ID)
		case p.Sender != it.from.Text:
			r.faults.note(FaultSender, p.ID)
		case it.accepted && it.seq != p.Seq:
			r.faults.note(FaultSeqDiffers, p.ID)
		}
		if r.measured(it.begun) {
			r.times.endToEnd.Add(now.Sub(it.begun))
			if it.accepted {
				r.times.delivery.Add(now.Sub(it.acceptedAt))
			}
		}
	}
	return fresh
}

// ack acknowledges all that was seen. page is how many items that drops. It
// reports whether it was answered.
func (r *run) ack(t *target, fresh []*item, page int) bool {
	for again := (attempt{what: "ack"}); ; {
		again.begin()
		a, err := r.client.Ack(r.calls, t.caller(), r.epoch, t.after)
		if err != nil {
			if !r.again(&again, err) {
				return false
			}
			continue
		}
		r.answered(time.Now())
		// An earlier attempt may already have deleted the items.
		if a.AckedThrough != t.after || a.Deleted != int64(page) && (!r.mayBeRepeat(again.tries) || a.Deleted != 0) {
			r.faults.note(FaultAck, t.Name)
		}
		break
	}
	r.counts.acked.Add(int64(len(fresh)))
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, it := range fresh {
		it.acked = true
		t.leave(r, it)
		if it.settled {
			delete(t.items, it.number)
		}
	}
	return true
}

// look sees whether the queue is empty from its first item on, once all is
// acknowledged.
func (r *run) look(t *target) {
	ctx, cancel := context.WithTimeout(r.calls, r.Timeout)
	defer cancel()
	p, err := r.client.Pull(ctx, t.caller(), 0, maxPage, r.epoch, 0)
	if err != nil {
		r.counts.undrained.Add(1)
		return
	}
	for _, it := range p.Items {
		r.faults.note(FaultLeft, it.ID)
	}
}
