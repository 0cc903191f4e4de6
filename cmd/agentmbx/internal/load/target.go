package load

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// target is a host that pulls and acknowledges. It tracks the items that it should receive.
type target struct {
	*Host
	after int64 // the highest seq seen; used only by the target's goroutine

	mu      sync.Mutex
	items   map[uint64]*item    // items in flight, by number
	refused map[uint64]struct{} // numbers of recently rejected items
	backlog int                 // items that count against Config.Backlog
	ready   int                 // items accepted but not yet pulled
}

// maxRefused is the number of rejected items that a target remembers. If an older one is
// delivered, it is reported as a duplicate.
const maxRefused = 1000

// item is the state of an item in flight. The first five fields are set before its push.
// The target's mutex guards the others.
type item struct {
	number uint64
	id     string
	hash   [32]byte
	from   *sender
	due    time.Time // when its push was due

	acceptedAt time.Time
	seq        int64 // from its accept
	pulledSeq  int64
	accepted   bool
	settled    bool // its push has finished
	pulled     bool
	acked      bool
	lost       bool
	inBacklog  bool // it counts in the target's backlog
}

// reserveBacklog adds n items to the backlog and returns true, unless that would exceed limit.
func (t *target) reserveBacklog(n, limit int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.backlog+n > limit {
		return false
	}
	t.backlog += n
	return true
}

// trackBatch registers a batch before it is pushed. Its backlog must already be reserved.
func (t *target) trackBatch(b *batch) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, it := range b.tracked {
		it.due, it.inBacklog = b.due, true
		t.items[it.number] = it
	}
}

// releaseBacklog removes an item from the backlog, if it is still in it.
func (t *target) releaseBacklog(r *loadRun, it *item) {
	if it.inBacklog {
		it.inBacklog = false
		t.backlog--
		r.backlogShrank.signalAll()
	}
}

// markAccepted records that the relay stored an item.
func (t *target) markAccepted(r *loadRun, it *item, seq int64, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	it.accepted, it.settled, it.seq, it.acceptedAt = true, true, seq, now
	if !it.pulled {
		t.ready++
		return
	}
	if it.pulledSeq != seq {
		r.faults.addFault(FaultSeqDiffers, it.id)
	}
	if r.isMeasured(it.due) {
		r.latencies.delivery.Add(0) // it was pulled before the push's response arrived
	}
	if it.acked {
		delete(t.items, it.number)
	}
}

// markRejected records that the relay rejected an item.
func (t *target) markRejected(r *loadRun, it *item) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if it.pulled {
		r.faults.addFault(FaultRefused, it.id)
	}
	t.releaseBacklog(r, it)
	delete(t.items, it.number)
	if len(t.refused) >= maxRefused {
		clear(t.refused)
	}
	t.refused[it.number] = struct{}{}
}

// markUnknown records that the outcome of an item's push is unknown.
func (t *target) markUnknown(r *loadRun, it *item) {
	t.mu.Lock()
	defer t.mu.Unlock()
	it.settled = true
	t.releaseBacklog(r, it)
	if it.acked {
		delete(t.items, it.number)
	}
}

// hasUnpulled reports whether any accepted item has not been pulled yet.
func (t *target) hasUnpulled() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.ready > 0
}

// markLost is called after a pull that found the queue empty. It counts as lost the
// unpulled items that were accepted before that pull began.
func (r *loadRun) markLost(t *target, began time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ready == 0 {
		return
	}
	for _, it := range t.items {
		if it.accepted && !it.pulled && !it.lost && !it.acceptedAt.After(began) {
			it.lost = true
			t.ready--
			t.releaseBacklog(r, it)
			r.faults.addFault(FaultLost, it.id)
		}
	}
}

const (
	maxPage   = 500
	idlePause = 10 * time.Millisecond // after an empty page that was returned at once
)

// receiveItems pulls and acknowledges until all pushes have finished and the queue is empty.
func (r *loadRun) receiveItems(t *target) {
	limit := min(r.limits.MaxPull, maxPage)
	for a := (attempt{what: "pull"}); ; {
		ctx, wait := r.pollCtx, time.Duration(r.limits.MaxWaitS)*time.Second
		last := ctx.Err() != nil // all pushes have finished
		if last {
			ctx, wait = r.requestCtx, 0
		}
		known := t.hasUnpulled()
		a.beginTry()
		page, err := r.client.Pull(ctx, t.caller(), client.PageQuery{After: t.after, Limit: limit, Epoch: r.epoch, Wait: wait})
		if err != nil {
			if !last && errors.Is(err, context.Canceled) && r.requestCtx.Err() == nil { // the drain cancelled a long poll
				a.tries = 0
				continue
			}
			if !r.waitToRetry(&a, err) {
				r.counts.undrained.Add(1)
				return
			}
			continue
		}
		now, began := time.Now(), a.began
		a.tries = 0
		r.recordResponse(now)
		if known && !last && r.isMeasured(began) {
			r.latencies.pull.Add(now.Sub(began))
		}
		if len(page.Items) == 0 {
			r.markLost(t, began)
			if last {
				r.checkQueueEmpty(t)
				return
			}
			if now.Sub(began) < idlePause {
				_ = r.Pause(r.pollCtx, idlePause)
			}
			continue
		}
		fresh := t.checkPage(r, page.Items, now)
		r.counts.pulled.Add(int64(len(fresh)))
		if r.stopIfTooManyFaults() || !r.ackItems(t, fresh, len(page.Items)) {
			r.counts.undrained.Add(1)
			return
		}
	}
}

// checkPage compares a page with the items that were sent, and returns those that arrived
// for the first time.
func (t *target) checkPage(r *loadRun, page []client.PulledItem, now time.Time) []*item {
	t.mu.Lock()
	defer t.mu.Unlock()
	fresh := make([]*item, 0, len(page))
	for i := range page {
		p := &page[i]
		if p.Seq <= t.after {
			r.faults.addFault(FaultSeqBack, p.ID)
		}
		t.after = max(t.after, p.Seq)
		n, ours := r.mail.parseID(p.ID)
		it := t.items[n]
		_, refused := t.refused[n]
		switch {
		case !ours:
			r.faults.addFault(FaultForeign, p.ID)
			continue
		case refused:
			r.faults.addFault(FaultRefused, p.ID)
			continue
		case it == nil || it.pulled:
			r.faults.addFault(FaultDuplicated, p.ID)
			continue
		}
		if it.lost {
			r.faults.addLate(p.ID)
		} else if it.accepted {
			t.ready--
		}
		it.pulled, it.lost, it.pulledSeq = true, false, p.Seq
		fresh = append(fresh, it)
		switch {
		case !p.WireOK || p.Kind != wire.KindEnvelope || wire.Hash(p.Wire) != it.hash:
			r.faults.addFault(FaultChanged, p.ID)
		case p.Sender != it.from.Text:
			r.faults.addFault(FaultSender, p.ID)
		case it.accepted && it.seq != p.Seq:
			r.faults.addFault(FaultSeqDiffers, p.ID)
		}
		if r.isMeasured(it.due) {
			r.latencies.endToEnd.Add(now.Sub(it.due))
			if it.accepted {
				r.latencies.delivery.Add(now.Sub(it.acceptedAt))
			}
		}
	}
	return fresh
}

// ackItems acknowledges everything pulled so far, which should delete page items. It
// reports whether the relay responded.
func (r *loadRun) ackItems(t *target, fresh []*item, page int) bool {
	for again := (attempt{what: "ack"}); ; {
		again.beginTry()
		a, err := r.client.Ack(r.requestCtx, t.caller(), r.epoch, t.after)
		if err != nil {
			if !r.waitToRetry(&again, err) {
				return false
			}
			continue
		}
		r.recordResponse(time.Now())
		// An earlier attempt may already have deleted the items.
		deletedEarlier := a.Deleted == 0 && r.mayBeRepeat(again.tries)
		countIsRight := a.Deleted == int64(page) || deletedEarlier
		if a.AckedThrough != t.after || !countIsRight {
			r.faults.addFault(FaultAck, t.Name)
		}
		break
	}
	r.counts.acked.Add(int64(len(fresh)))
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, it := range fresh {
		it.acked = true
		t.releaseBacklog(r, it)
		if it.settled {
			delete(t.items, it.number)
		}
	}
	return true
}

// checkQueueEmpty pulls from the start after the last ack, and records a fault for each
// item that remains.
func (r *loadRun) checkQueueEmpty(t *target) {
	ctx, cancel := context.WithTimeout(r.requestCtx, r.Timeout)
	defer cancel()
	p, err := r.client.Pull(ctx, t.caller(), client.PageQuery{Limit: maxPage, Epoch: r.epoch})
	if err != nil {
		r.counts.undrained.Add(1)
		return
	}
	for _, it := range p.Items {
		r.faults.addFault(FaultLeft, it.ID)
	}
}
