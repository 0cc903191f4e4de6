package telemetry

import (
	"context"
	"strconv"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	// entryCursor is the kind of shared entry that holds the number of the last batch that
	// one process merged into a series of counts.
	entryCursor = "cursor"
	// cursorLife is how long a commit of unknown outcome can be repeated safely.
	cursorLife = 7 * 24 * time.Hour
)

// readCursor returns the number that this process last stored for a series, or 0.
func (env *Env) readCursor(v store.Reader, series string) (int64, error) {
	e, err := v.Entry(entryCursor, series+" "+env.Process)
	if err != nil {
		return 0, ignoreNotFound(err)
	}
	return strconv.ParseInt(string(e.Value), 10, 64)
}

func (env *Env) putCursor(tx store.Tx, series string, n int64) error {
	return store.PutEntry(tx, entryCursor, series+" "+env.Process, n, cursorLife)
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
	series      string
	takeBatches func() [][]T                        // removes the new batches from memory
	update      func(*hostKeys, T) (_ T, keep bool) // applies rotations and purges
	merge       func(store.Tx, []T) error
}

// flush merges the queued batches and then the new ones, each in one transaction.
func (q *mergeQueue[T]) flush(ctx context.Context, env *Env, steps mergeSteps[T]) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if err := q.mergeQueued(ctx, env, steps); err != nil {
		return err // New counts stay in memory, where their size is limited.
	}
	q.batches = steps.takeBatches()
	return q.mergeQueued(ctx, env, steps)
}

func (q *mergeQueue[T]) mergeQueued(ctx context.Context, env *Env, steps mergeSteps[T]) error {
	for ; len(q.batches) > 0; q.batches, q.merged = q.batches[1:], q.merged+1 {
		var batch []T
		err := env.View(ctx, func(v store.Reader) error {
			keys := &hostKeys{v: v, successor: map[wire.PublicKey]wire.PublicKey{}}
			batch = nil
			for _, x := range q.batches[0] {
				if x, keep := steps.update(keys, x); keep {
					batch = append(batch, x)
				}
			}
			return keys.err
		})
		if err != nil {
			return err
		}
		err = env.Update(ctx, func(tx store.Tx) error {
			if stored, err := env.readCursor(tx, steps.series); err != nil || stored > q.merged {
				return err
			}
			if err := steps.merge(tx, batch); err != nil {
				return err
			}
			return env.putCursor(tx, steps.series, q.merged+1)
		})
		if err != nil {
			return err
		}
	}
	q.batches = nil
	return nil
}

// hostKeys resolves keys that another replica may have rotated or purged. It reads each key
// once, and stops reading at the first error.
type hostKeys struct {
	v         store.Reader
	successor map[wire.PublicKey]wire.PublicKey // zero for a purged key
	err       error
}

// currentKey returns the key that a host has now, or false if the host was purged.
func (h *hostKeys) currentKey(key wire.PublicKey) (wire.PublicKey, bool) {
	if key.IsZero() || h.err != nil {
		return key, true
	}
	next, known := h.successor[key]
	if !known {
		e, err := h.v.Enrolment(key)
		switch {
		case err != nil || e.Live():
			next, h.err = key, ignoreNotFound(err)
		case !e.Purged():
			next, h.err = h.v.CurrentKey(key)
		}
		h.successor[key] = next
	}
	return next, !next.IsZero()
}

func (h *hostKeys) isPurged(key wire.PublicKey) bool {
	_, ok := h.currentKey(key)
	return !ok
}
