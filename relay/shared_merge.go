package relay

import (
	"context"
	"encoding/json"
	"strconv"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

const (
	// entryCursor is the kind of entry that holds the number of the last addition that
	// one process made to a series of counts.
	entryCursor = "cursor"
	// cursorLife is how long a commit of unknown outcome can be repeated safely.
	cursorLife = 7 * 24 * time.Hour
)

// readCursor returns the number that this process last stored for a series, or 0.
func (r *Relay) readCursor(v store.SharedReader, series string) (int64, error) {
	e, err := v.Entry(entryCursor, series+" "+r.process)
	if err != nil {
		return 0, present(err)
	}
	return strconv.ParseInt(string(e.Value), 10, 64)
}

func (r *Relay) putCursor(tx store.SharedTx, series string, n int64) error {
	return putEntry(tx, entryCursor, series+" "+r.process, n, cursorLife)
}

// putEntry stores value as JSON, and removes some expired entries of its kind.
func putEntry[T any](tx store.SharedTx, kind, key string, value T, life time.Duration) error {
	b, err := json.Marshal(value)
	if err != nil {
		return err
	}
	now, err := tx.Now()
	if err != nil {
		return err
	}
	if _, err := tx.PruneEntries(kind, now, prunedAtOnce); err != nil {
		return err
	}
	return tx.PutEntry(store.Entry{Kind: kind, Key: key, Value: b, Expires: now.Add(life)})
}

// mergeQueue adds batches of counts to a shared store exactly once. A batch stays
// queued until its commit is confirmed, and a cursor shows whether it is stored.
type mergeQueue[T any] struct {
	mu      sync.Mutex
	merged  int64 // batches known to be stored
	batches [][]T
}

// mergeSteps describes one series of counts.
type mergeSteps[T any] struct {
	series string
	take   func() [][]T                        // removes the new batches from memory
	update func(*hostKeys, T) (_ T, keep bool) // applies rotations and purges
	merge  func(*change, []T) error
}

// flush merges the queued batches and then the new ones, each in one transaction.
func (q *mergeQueue[T]) flush(ctx context.Context, r *Relay, steps mergeSteps[T]) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if err := q.drain(ctx, r, steps); err != nil {
		return err // New counts stay in memory, where their size is limited.
	}
	q.batches = steps.take()
	return q.drain(ctx, r, steps)
}

func (q *mergeQueue[T]) drain(ctx context.Context, r *Relay, steps mergeSteps[T]) error {
	for ; len(q.batches) > 0; q.batches, q.merged = q.batches[1:], q.merged+1 {
		var batch []T
		err := r.store.View(ctx, func(v store.Reader) error {
			keys := &hostKeys{v: v}
			batch = nil
			for _, x := range q.batches[0] {
				if x, keep := steps.update(keys, x); keep {
					batch = append(batch, x)
				}
			}
			return keys.err
		})
		if err != nil {
			return storeError(err)
		}
		err = r.update(ctx, func(c *change) error {
			if stored, err := r.readCursor(sharedTx(c), steps.series); err != nil || stored > q.merged {
				return err
			}
			if err := steps.merge(c, batch); err != nil {
				return err
			}
			return r.putCursor(sharedTx(c), steps.series, q.merged+1)
		})
		if err != nil {
			return err
		}
	}
	q.batches = nil
	return nil
}
