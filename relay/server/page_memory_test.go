package server

import (
	"testing"
	"time"
)

func TestReservationReturnsItsMemoryWhenIdle(t *testing.T) {
	now := time.UnixMilli(1)
	g := growingReservation{pageReservation: pageReservation{limiter: newPageLimiter(), memory: newMemoryPool(100, 0)}, now: func() time.Time { return now }}
	if !g.Reserve(60) || g.Reserve(41) || !g.Reserve(40) || g.limiter.held[g.key] != 1 || g.timeWaited() != 0 {
		t.Fatalf("got %d bytes, %d pages, a wait of %v; want 100, 1, 0s", g.bytes, g.limiter.held[g.key], g.timeWaited())
	}
	for range 2 {
		g.Idle()
		now = now.Add(time.Second)
	}
	if !g.memory.TryAcquire(100) || len(g.limiter.held) != 0 {
		t.Error("an idle page still counts against the budget")
	}
	if got := g.timeWaited(); got != 2*time.Second {
		t.Errorf("got a wait of %v; want 2s", got)
	}
}
