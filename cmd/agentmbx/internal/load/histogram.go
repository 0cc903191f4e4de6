package load

import (
	"math"
	"math/bits"
	"sync/atomic"
	"time"
)

// A Histogram counts durations in buckets that widen with the value, like HdrHistogram. It
// is exact below 256 ns, and accurate to one part in 128 above that. It always uses 55 KiB
// and is safe for concurrent use. The HdrHistogram library would add a dependency and need
// a lock.
type Histogram struct {
	buckets [bucketCount]atomic.Int64
	count   atomic.Int64
	max     atomic.Int64 // not rounded to a bucket
}

const (
	subBits     = 7 // 128 buckets for each doubling
	subBuckets  = 1 << subBits
	bucketCount = (64 - subBits) * subBuckets
)

// Add counts a duration. A negative one counts as 0.
func (h *Histogram) Add(d time.Duration) {
	n := max(0, int64(d))
	h.buckets[bucketOf(n)].Add(1)
	h.count.Add(1)
	for {
		was := h.max.Load()
		if n <= was || h.max.CompareAndSwap(was, n) {
			return
		}
	}
}

// bucketOf returns the bucket of n, which depends on its leading eight bits and its length.
func bucketOf(n int64) int {
	shift := max(0, bits.Len64(uint64(n))-subBits-1)
	return shift*subBuckets + int(n>>shift)
}

// bucketMax returns the largest value in bucket b.
func bucketMax(b int) int64 {
	shift := max(0, b/subBuckets-1)
	return (int64(b-shift*subBuckets)+1)<<shift - 1
}

// Count returns the number of durations added.
func (h *Histogram) Count() int64 { return h.count.Load() }

// Max returns the longest duration, or 0 if the histogram is empty.
func (h *Histogram) Max() time.Duration { return time.Duration(h.max.Load()) }

// Quantile returns a duration that at least the fraction q of all durations do not exceed.
// It is the upper bound of a bucket, capped at Max, or 0 if the histogram is empty.
func (h *Histogram) Quantile(q float64) time.Duration {
	count := h.count.Load()
	if count == 0 {
		return 0
	}
	rank := min(max(int64(math.Ceil(q*float64(count))), 1), count)
	seen := int64(0)
	for b := range h.buckets {
		if seen += h.buckets[b].Load(); seen >= rank {
			return time.Duration(min(bucketMax(b), h.max.Load()))
		}
	}
	return h.Max()
}

// reset empties the histogram. Durations that are added concurrently may be lost.
func (h *Histogram) reset() {
	for b := range h.buckets {
		h.buckets[b].Store(0)
	}
	h.count.Store(0)
	h.max.Store(0)
}
