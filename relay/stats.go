package relay

import (
	"context"
	"encoding/json"
	"fmt"
	"math/bits"
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/internal/capability"
	"github.com/agentmbx/agentmbx/relay/store"
)

const (
	// maxPendingSamples bounds the samples in memory while the store takes no writes.
	maxPendingSamples = int(24 * time.Hour / BeatEvery)
	// maxStatsBuckets bounds a StatsReport.
	maxStatsBuckets = 3000
	// minuteHistory is how far back a report uses rollups by the minute.
	minuteHistory = 49 * time.Hour
	// statsCursorState names the state row that holds a statsCursor.
	statsCursorState = "stats-cursor"
)

// statsCursor identifies the last sample in the rollups. It is written with them, so
// a commit of unknown outcome can be repeated without counting anything twice.
type statsCursor struct {
	Process string `json:"process"`
	Sample  int64  `json:"sample"`
}

// statsSample holds the counts since the previous sample, and the gauges at its time.
type statsSample struct {
	n  int64
	at time.Time
	store.Stats
}

func (s statsSample) rollup(step time.Duration) store.Rollup {
	return store.Rollup{Step: step, At: s.at.Truncate(step), Minutes: 1 << s.at.Minute(), Stats: s.Stats}
}

// sampler turns the counters of this process into numbered samples.
type sampler struct {
	mu      sync.Mutex
	last    int64         // the number of the newest sample
	counted store.Stats   // the counters at that sample
	pending []statsSample // not known to be stored
}

// unstoredSamples returns the pending samples, followed by a new one.
// With keep, the new sample becomes pending too.
func (r *Relay) unstoredSamples(ctx context.Context, keep bool) (list []statsSample, err error) {
	size, err := r.backend.Size(ctx)
	if err != nil {
		return nil, err
	}
	var totals store.Totals
	if err := r.store.View(ctx, func(v store.Reader) (err error) { totals, err = v.Totals(); return err }); err != nil {
		return nil, err
	}
	s := &r.activity.sampler
	s.mu.Lock()
	defer s.mu.Unlock()
	c := r.Counts()
	counted := store.Stats{Accepted: c.Accepted, Acked: c.Acked, Expired: c.Expired}
	for _, n := range c.Refused {
		counted.Rejected += n
	}
	list = append(slices.Clone(s.pending), statsSample{n: s.last + 1, at: r.now(), Stats: store.Stats{
		Accepted: counted.Accepted - s.counted.Accepted, Acked: counted.Acked - s.counted.Acked,
		Rejected: counted.Rejected - s.counted.Rejected, Expired: counted.Expired - s.counted.Expired,
		Depth: totals.Items, DiskUsed: size.Data + size.Log, DiskFree: size.Free,
	}})
	if keep {
		s.last, s.counted = s.last+1, counted
		s.pending = slices.Clone(list[max(0, len(list)-maxPendingSamples):])
	}
	return list, nil
}

// samplesAfter returns the samples whose number is greater than n.
func samplesAfter(n int64, list []statsSample) []statsSample {
	for len(list) > 0 && list[0].n <= n {
		list = list[1:]
	}
	return list
}

// readStatsCursor returns the number of this process's last sample in the rollups, or 0.
func (r *Relay) readStatsCursor(v store.Reader) (int64, error) {
	shared, err := r.sharedReader(v)
	if err != nil {
		return 0, err
	}
	if shared != nil {
		return r.readCursor(shared, statsCursorState)
	}
	var c statsCursor
	b, err := v.State(statsCursorState)
	// A malformed cursor was not written by this process.
	if err != nil || json.Unmarshal(b, &c) != nil || c.Process != r.process {
		return 0, present(err)
	}
	return c.Sample, nil
}

func (r *Relay) putStatsCursor(tx store.Tx, n int64) error {
	if shared := sharedTx(tx); shared != nil {
		return r.putCursor(shared, statsCursorState, n)
	}
	b, err := json.Marshal(statsCursor{r.process, n})
	if err != nil {
		return err
	}
	return tx.SetState(statsCursorState, b)
}

// RecordStats adds the traffic since its last call to the store's rollups. Samples that
// cannot be stored, because of an error or a full disk, are kept for the next call. It
// does nothing on a detached relay.
func (r *Relay) RecordStats(ctx context.Context) error {
	if r.detached() {
		return nil
	}
	list, err := r.unstoredSamples(ctx, true)
	if err != nil {
		return fmt.Errorf("sample stats: %w", err)
	}
	newest := list[len(list)-1].n
	var deferred bool
	err = r.store.Update(ctx, func(tx store.Tx) error {
		rollups, err := capability.Optional[store.RollupTx](tx)
		if rollups == nil {
			return err
		}
		// The last free space is reserved for acks.
		if deferred = !tx.Room(); deferred {
			return nil
		}
		cursor, err := r.readStatsCursor(tx)
		unstored := samplesAfter(cursor, list)
		if err != nil || len(unstored) == 0 {
			return err
		}
		for _, s := range unstored {
			for _, step := range []time.Duration{time.Minute, time.Hour} {
				if err := rollups.AddRollup(s.rollup(step)); err != nil {
					return err
				}
			}
		}
		return r.putStatsCursor(tx, newest)
	})
	if err != nil {
		return fmt.Errorf("store stats: %w", err)
	}
	if !deferred {
		s := &r.activity.sampler
		s.mu.Lock()
		defer s.mu.Unlock()
		s.pending = samplesAfter(newest, s.pending)
	}
	return nil
}

// StatsReport is the history of a relay's traffic and size.
type StatsReport struct {
	// Since is the requested start, rounded down to the minute, or to the hour if
	// it is more than 49 hours ago.
	Since       time.Time     `json:"since"`
	Until       time.Time     `json:"until"`
	StepSeconds int64         `json:"step_seconds"`
	Buckets     []StatsBucket `json:"buckets"` // oldest first; the first and the last may be shorter than a step
	Total       StatsBucket   `json:"total"`
}

// StatsBucket is one period of a StatsReport.
type StatsBucket struct {
	At        time.Time    `json:"at"`
	Minutes   int          `json:"minutes"`    // its length
	UpMinutes int          `json:"up_minutes"` // minutes in which the relay took a sample
	Values    *store.Stats `json:"values"`     // nil if there was no sample
}

// Add extends b by the period that follows it.
func (b *StatsBucket) Add(next StatsBucket) {
	b.Minutes += next.Minutes
	b.UpMinutes += next.UpMinutes
	if next.Values == nil {
		return
	}
	sum := *next.Values
	if b.Values != nil {
		sum = b.Values.Add(sum)
	}
	b.Values = &sum
}

// Stats returns the history from since until now in buckets of length step, including
// samples that [Relay.RecordStats] has not stored yet. If step is 0, Stats picks one
// that gives at most about 30 buckets. It returns [ErrBadDeed] for an invalid range or
// step.
func (r *Relay) Stats(ctx context.Context, since time.Time, step time.Duration) (StatsReport, error) {
	// Samples are copied before the snapshot, whose cursor then shows which of them it has.
	var samples []statsSample
	if !r.detached() {
		var err error
		if samples, err = r.unstoredSamples(ctx, false); err != nil {
			return StatsReport{}, storeError(err)
		}
	}
	now := r.now()
	since, step, source, err := statsRange(since.UTC(), now, step)
	if err != nil {
		return StatsReport{}, err
	}
	end := now.Truncate(time.Minute).Add(time.Minute)
	var rollups []store.Rollup
	err = r.store.View(ctx, func(v store.Reader) error {
		history, err := capability.Require[store.RollupReader](v)
		if err != nil {
			return err
		}
		cursor, err := r.readStatsCursor(v)
		if err != nil {
			return err
		}
		rollups, err = history.Rollups(source, since, end)
		for _, s := range samplesAfter(cursor, samples) {
			rollups = append(rollups, s.rollup(source))
		}
		return err
	})
	if err != nil {
		return StatsReport{}, storeError(err)
	}
	report := StatsReport{Since: since, Until: now, StepSeconds: int64(step / time.Second), Total: StatsBucket{At: since}}
	report.Buckets = statsBuckets(rollups, since, end, step)
	for _, b := range report.Buckets {
		report.Total.Add(b)
	}
	return report, nil
}

// statsRange returns the start and step of a report, and the step of the rollups to read.
func statsRange(since, now time.Time, step time.Duration) (_ time.Time, _, source time.Duration, err error) {
	const day = 24 * time.Hour
	span, source := now.Sub(since), time.Minute
	if span > minuteHistory {
		source = time.Hour
	}
	if step == 0 {
		for _, step = range []time.Duration{time.Minute, 5 * time.Minute, 15 * time.Minute, time.Hour, 6 * time.Hour, day} {
			if span <= 31*step {
				break
			}
		}
		if span > (maxStatsBuckets-1)*day {
			span = (maxStatsBuckets - 1) * day
			since = now.Add(-span)
		}
	}
	switch {
	case span < -beatAhead:
		err = fmt.Errorf("%w: since is in the future: the relay's time is %s", ErrBadDeed, now.Format(time.RFC3339))
	case step < time.Minute || step > day || day%step != 0 || step%time.Minute != 0:
		err = fmt.Errorf("%w: the step must be whole minutes that divide a day, such as 5m, 1h or 1d", ErrBadDeed)
	case step%source != 0:
		err = fmt.Errorf("%w: history older than 49 hours is kept by the hour: use a step of whole hours", ErrBadDeed)
	case span/step >= maxStatsBuckets:
		err = fmt.Errorf("%w: the report would have more than %d rows: use a longer step or a later start", ErrBadDeed, maxStatsBuckets)
	case span < 0:
		since = now
	}
	return since.Truncate(source), step, source, err
}

// statsBuckets sums rollups into the buckets from since to end, which start at
// multiples of step. Several rollups may have the same time.
func statsBuckets(rollups []store.Rollup, since, end time.Time, step time.Duration) (buckets []StatsBucket) {
	first := since.Truncate(step)
	for at := since; at.Before(end); {
		next := at.Truncate(step).Add(step)
		buckets = append(buckets, StatsBucket{At: at, Minutes: int(min(next.Sub(at), end.Sub(at)) / time.Minute)})
		at = next
	}
	seen := map[int64]uint64{} // minutes, by the time of the rollup
	for _, r := range rollups {
		if r.At.Before(since) || !r.At.Before(end) {
			continue
		}
		b := &buckets[r.At.Sub(first)/step]
		// A clock that was set back can leave minutes that have not come yet.
		up := min(bits.OnesCount64(r.Minutes&^seen[r.At.Unix()]), b.Minutes-b.UpMinutes)
		seen[r.At.Unix()] |= r.Minutes
		b.Add(StatsBucket{UpMinutes: up, Values: &r.Stats})
	}
	return buckets
}
