package backupjobs

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	// segmentBytes is about how much mail one segment has. New mail may wait for one such upload.
	segmentBytes = 1 << 20
	// receiptMinAge is how long a receipt waits for its upload, unless a message after it is due. A daemon
	// that has collected only receipts postpones its ack for up to ten seconds.
	receiptMinAge = 15 * time.Second
)

// mailCursor has a seq for each queue that is not empty. Neither times nor rowids would do: a released
// or moved item keeps its time, and SQLite reuses rowids.
type mailCursor map[wire.PublicKey]int64

// mailRange is the part of a queue whose seqs are above after, and at most through.
type mailRange struct {
	target         wire.PublicKey
	after, through int64
}

// readHeads returns a cursor at the end of every queue.
func readHeads(r store.Reader) (mailCursor, error) {
	heads := mailCursor{}
	err := r.Queues(store.ByDepth, nil, func(q store.Queue) bool {
		heads[q.Target] = q.Head
		return true
	})
	return heads, err
}

// rangesTo returns the mail between c and heads. It also removes the queues that have become empty from c.
func (c mailCursor) rangesTo(heads mailCursor) (ranges []mailRange) {
	for target, seq := range c {
		if seq > heads[target] { // the queue is empty, or was removed and has begun again
			delete(c, target)
		}
	}
	for target, head := range heads {
		if head > c[target] {
			ranges = append(ranges, mailRange{target, c[target], head})
		}
	}
	return ranges
}

// mailBatch is the result of readBatch.
type mailBatch struct {
	items  []store.Item
	bytes  int64
	passed mailCursor  // how far each queue was read
	rest   []mailRange // what did not fit
}

// readBatch reads about segmentBytes from the start of ranges. It leaves out the mail that is younger than
// minAge, because a host that is online collects that by itself.
func readBatch(r store.Reader, ranges []mailRange, now time.Time, minAge time.Duration) (b mailBatch, err error) {
	b.passed = mailCursor{}
	for i, next := range ranges {
		if b.passed[next.target], err = b.readRange(r, next, now, minAge); err != nil {
			return mailBatch{}, err
		}
		if b.bytes >= segmentBytes {
			next.after = b.passed[next.target]
			b.rest = append([]mailRange{next}, ranges[i+1:]...)
			break
		}
	}
	return b, nil
}

// readRange adds the mail of one range to b, up to its last item that is due, and returns that item's seq.
func (b *mailBatch) readRange(r store.Reader, from mailRange, now time.Time, minAge time.Duration) (passed int64, err error) {
	passed = from.after
	items, bytes := b.items, b.bytes // including those that are not due
	err = sqlite.WaitingMail(r, from.target, from.after, func(it store.Item) bool {
		age := now.Sub(it.AcceptedAt).Abs()
		if it.Seq > from.through || age < minAge {
			return false
		}
		if isCopied(it) && it.Intact() {
			items, bytes = append(items, it), bytes+it.Size
		}
		isFull := bytes >= segmentBytes
		if awaitsAck := it.Kind == store.KindReceipt && minAge > 0 && age < receiptMinAge; !awaitsAck || isFull {
			b.items, b.bytes, passed = items, bytes, it.Seq
		}
		return !isFull
	})
	return passed, err
}

// isCopied reports whether an item belongs in the bucket. A merge would drop an expiry notice.
func isCopied(it store.Item) bool { return it.Kind != store.KindExpired }
