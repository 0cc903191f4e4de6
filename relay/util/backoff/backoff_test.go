package backoff

import (
	"testing"
	"time"
)

func TestDouble(t *testing.T) {
	for n, want := range map[int]time.Duration{-1: 5, 0: 5, 1: 10, 3: 40, 4: 60, 62: 60, 1 << 30: 60} {
		if got := Double(5, 60, n); got != want {
			t.Errorf("%d doublings: got %v; want %v", n, got, want)
		}
	}
}

func TestStep(t *testing.T) {
	for n, want := range map[int]time.Duration{-1: 5, 0: 5, 1: 25, 2: 25} {
		if got := Step(n, 5, 25); got != want {
			t.Errorf("step %d: got %v; want %v", n, got, want)
		}
	}
}
