package backupjobs

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// segmentBytes is about how much mail one segment has. New mail may wait for one such upload.
const segmentBytes = 1 << 20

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

// readBatch reads about segmentBytes from the start of ranges. It leaves a queue at its first item that
// is younger than minAge, because a host that is online collects that by itself.
func readBatch(r store.Reader, ranges []mailRange, now time.Time, minAge time.Duration) (b mailBatch, err error) {
	b.passed = mailCursor{}
	for i, next := range ranges {
		isYoung, isFull := false, false
		if err := sqlite.WaitingMail(r, next.target, next.after, func(it store.Item) bool {
			if it.Seq > next.through {
				return false
			}
			if isYoung, isFull = now.Sub(it.AcceptedAt).Abs() < minAge, b.bytes >= segmentBytes; isYoung || isFull {
				return false
			}
			next.after = it.Seq
			if isCopied(it) && it.Intact() {
				b.items, b.bytes = append(b.items, it), b.bytes+it.Size
			}
			return true
		}); err != nil {
			return mailBatch{}, err
		}
		b.passed[next.target] = next.through
		if isYoung || isFull {
			b.passed[next.target] = next.after
		}
		if isFull {
			b.rest = append([]mailRange{next}, ranges[i+1:]...)
			break
		}
	}
	return b, nil
}

// isCopied reports whether an item belongs in the bucket. A merge would drop an expiry notice.
func isCopied(it store.Item) bool { return it.Kind != store.KindExpired }
