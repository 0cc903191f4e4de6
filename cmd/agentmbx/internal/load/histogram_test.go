package load

import (
	"testing"
	"time"
)

func TestHistogramEmpty(t *testing.T) {
	var h Histogram
	if h.Count() != 0 || h.Max() != 0 || h.Quantile(0.5) != 0 {
		t.Errorf("got %d, %v, %v; want nothing", h.Count(), h.Max(), h.Quantile(0.5))
	}
}

// Below 256 ns, every duration has its own bucket.
func TestHistogramExact(t *testing.T) {
	var h Histogram
	for n := time.Duration(1); n <= 100; n++ {
		h.Add(n)
	}
	h.Add(-5) // counts as 0
	for _, tt := range []struct {
		q    float64
		want time.Duration
	}{{0, 0}, {1.0 / 101, 0}, {2.0 / 101, 1}, {0.5, 50}, {0.95, 95}, {0.99, 99}, {1, 100}} {
		if got := h.Quantile(tt.q); got != tt.want {
			t.Errorf("quantile %g: got %d; want %d", tt.q, got, tt.want)
		}
	}
	if h.Count() != 101 || h.Max() != 100 {
		t.Errorf("got %d, at most %d; want 101, 100", h.Count(), h.Max())
	}
}

// Above 256 ns, a bucket's upper bound exceeds its values by less than one part in 128.
func TestHistogramBuckets(t *testing.T) {
	tests := []struct{ in, want int64 }{
		{255, 255}, {256, 257}, {257, 257}, {258, 259}, {511, 511}, {512, 515}, {515, 515}, {516, 519}, {1000, 1003},
		{1_000_000, 1_003_519}, {1_000_000_000, 1_002_438_655}, {1<<63 - 1, 1<<63 - 1},
	}
	for _, tt := range tests {
		if got := bucketMax(bucketOf(tt.in)); got != tt.want {
			t.Errorf("%d: got a bucket that ends with %d; want %d", tt.in, got, tt.want)
		}
	}
	was := -1
	for b := range bucketCount {
		end := bucketMax(b)
		if bucketOf(end) != b || end > 256 && int(end-bucketMax(b-1)) > int(end)/128+1 {
			t.Fatalf("bucket %d ends with %d, which is counted in %d", b, end, bucketOf(end))
		}
		if b > 0 && bucketOf(bucketMax(b-1)+1) != b {
			t.Fatalf("bucket %d does not begin where %d ends", b, was)
		}
		was = b
	}
}

func TestHistogramQuantileIsNeverOverMax(t *testing.T) {
	var h Histogram
	for range 99 {
		h.Add(time.Millisecond)
	}
	h.Add(time.Second)
	if got := h.Quantile(0.99); got != 1_003_519 {
		t.Errorf("p99: got %d; want the end of a millisecond's bucket, 1003519", got)
	}
	if got := h.Quantile(0.999); got != time.Second {
		t.Errorf("p99.9: got %v; want 1s, not the end of its bucket", got)
	}
	h.reset()
	if h.Count() != 0 || h.Quantile(1) != 0 {
		t.Error("a reset histogram holds something")
	}
}
