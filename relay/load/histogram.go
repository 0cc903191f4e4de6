package load

import (
	"math"
	"math/bits"
	"sync/atomic"
	"time"
)

// A Histogram counts durations in buckets whose width grows with them, as
// HdrHistogram's do: up to 256 ns exactly, above that to within one part in 128.
// It takes 55 KiB whatever it counts, and anybody may add at any time. The
// library of that name would be a dependency for these lines, with locks around
// them.
type Histogram struct {
	buckets [bucketCount]atomic.Int64
	count   atomic.Int64
	max     atomic.Int64 // exact
}

const (
	subBits     = 7 // 128 buckets for each doubling
	subBuckets  = 1 << subBits
	bucketCount = (64 - subBits) * subBuckets
)

// Add counts a duration; a negative one as 0.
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

// bucketOf is where a number is counted: its first eight bits and how many follow.
func bucketOf(n int64) int {
	shift := max(0, bits.Len64(uint64(n))-subBits-1)
	return shift*subBuckets + int(n>>shift)
}

// bucketMax is the largest number of a bucket.
func bucketMax(b int) int64 {
	shift := max(0, b/subBuckets-1)
	return (int64(b-shift*subBuckets)+1)<<shift - 1
}

// Count is how many durations were added.
func (h *Histogram) Count() int64 { return h.count.Load() }

// Max is the longest, 0 for none.
func (h *Histogram) Max() time.Duration { return time.Duration(h.max.Load()) }

// Quantile is a duration that at least this share of all did not exceed: the end
// of its bucket, never more than Max; 0 for none.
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

// Reset forgets everything. What is added meanwhile may be forgotten, too.
func (h *Histogram) Reset() {
	for b := range h.buckets {
		h.buckets[b].Store(0)
	}
	h.count.Store(0)
	h.max.Store(0)
}
