package telemetry

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
)

// maxPendingSamples bounds the samples in memory while the store refuses writes.
const maxPendingSamples = 2880 // one day, at one sample per heartbeat

// statsCursor identifies the last sample in the rollups. It is written with them, so
// a commit of unknown outcome can be repeated without counting anything twice.
type statsCursor struct {
	Process string `json:"process"`
	Sample  int64  `json:"sample"`
}

// Sample holds the counts since the previous sample, and the gauges at its time.
type Sample struct {
	n  int64
	at time.Time
	store.Stats
}

func (s Sample) asRollup(step time.Duration) store.Rollup {
	return store.Rollup{Step: step, At: s.at.Truncate(step), Minutes: 1 << s.at.Minute(), Stats: s.Stats}
}

// History turns the counters of this process into numbered samples, and adds them to the
// store's rollups.
type History struct {
	Env     *Env
	Store   store.Store // unlike Env, it returns the store's errors unchanged
	Size    func(context.Context) (store.Size, error)
	Traffic *Traffic
	Now     func() time.Time

	mu      sync.Mutex
	last    int64       // the number of the newest sample
	counted store.Stats // the counters at that sample
	pending []Sample    // not known to be stored
}

// unstoredSamples returns the pending samples, followed by a new one.
// With keep, the new sample becomes pending too.
func (h *History) unstoredSamples(ctx context.Context, keep bool) (list []Sample, err error) {
	size, err := h.Size(ctx)
	if err != nil {
		return nil, err
	}
	totals, err := store.View(store.WithRecurring(ctx, "totals"), h.Store, store.Reader.Totals)
	if err != nil {
		return nil, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	c := h.Traffic.Counts()
	counted := store.Stats{Accepted: c.Accepted, Acked: c.Acked, Expired: c.Expired}
	for _, n := range c.Refused {
		counted.Rejected += n
	}
	list = append(slices.Clone(h.pending), Sample{n: h.last + 1, at: h.Now(), Stats: store.Stats{
		Accepted: counted.Accepted - h.counted.Accepted, Acked: counted.Acked - h.counted.Acked,
		Rejected: counted.Rejected - h.counted.Rejected, Expired: counted.Expired - h.counted.Expired,
		Depth: totals.Items, DiskUsed: size.Data + size.Log, DiskFree: size.Free,
	}})
	if keep {
		h.last, h.counted = h.last+1, counted
		h.pending = slices.Clone(list[max(0, len(list)-maxPendingSamples):])
	}
	return list, nil
}

// samplesAfter returns the samples whose number is greater than n.
func samplesAfter(n int64, list []Sample) []Sample {
	for len(list) > 0 && list[0].n <= n {
		list = list[1:]
	}
	return list
}

// readCursor returns the number of this process's last sample in the rollups, or 0.
func (h *History) readCursor(v store.Reader) (int64, error) {
	if h.Env.Shared {
		return h.Env.readCursor(v, state.StatsCursor)
	}
	c, err := store.StateJSON[statsCursor](v, state.StatsCursor)
	if c.Process != h.Env.Process {
		return 0, err
	}
	return c.Sample, nil
}

func (h *History) putCursor(tx store.Tx, n int64) error {
	if h.Env.Shared {
		return h.Env.putCursor(tx, state.StatsCursor, n)
	}
	return store.SetStateJSON(tx, state.StatsCursor, statsCursor{h.Env.Process, n})
}

// Record takes a sample and adds it to the rollups. Samples that cannot be stored are kept
// for the next call.
func (h *History) Record(ctx context.Context) error {
	list, err := h.unstoredSamples(ctx, true)
	if err != nil {
		return fmt.Errorf("sample stats: %w", err)
	}
	newest := list[len(list)-1].n
	var deferred bool
	err = h.Store.Update(ctx, func(tx store.Tx) error {
		tx.MarkRoutine()
		// The last free space is reserved for acks.
		deferred = !tx.Room()
		if deferred {
			return nil
		}
		cursor, err := h.readCursor(tx)
		unstored := samplesAfter(cursor, list)
		if err != nil || len(unstored) == 0 {
			return err
		}
		for _, s := range unstored {
			for _, step := range []time.Duration{time.Minute, time.Hour} {
				if err := tx.AddRollup(s.asRollup(step)); err != nil {
					return err
				}
			}
		}
		return h.putCursor(tx, newest)
	})
	if err != nil {
		return fmt.Errorf("store stats: %w", err)
	}
	if !deferred {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.pending = samplesAfter(newest, h.pending)
	}
	return nil
}

// Unstored returns the samples that Record has not stored yet, followed by a current one.
func (h *History) Unstored(ctx context.Context) ([]Sample, error) {
	return h.unstoredSamples(ctx, false)
}

// Rollups returns the stored rollups of length step from since to end, followed by a rollup
// for each sample that is not stored yet. Get the samples from Unstored first.
func (h *History) Rollups(ctx context.Context, samples []Sample, step time.Duration, since, end time.Time) (rollups []store.Rollup, err error) {
	err = h.Store.View(ctx, func(v store.Reader) error {
		cursor, err := h.readCursor(v)
		if err != nil {
			return err
		}
		rollups, err = v.Rollups(step, since, end)
		for _, s := range samplesAfter(cursor, samples) {
			rollups = append(rollups, s.asRollup(step))
		}
		return err
	})
	return rollups, err
}
