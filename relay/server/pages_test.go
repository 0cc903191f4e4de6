package server

import (
	"testing"
	"time"
)

func TestGrowingPageReturnsItsMemoryWhenIdle(t *testing.T) {
	now := time.UnixMilli(1)
	g := growingPage{heldPage: heldPage{from: newPages(), share: newShare(100, 0)}, now: func() time.Time { return now }}
	if !g.Reserve(60) || g.Reserve(41) || !g.Reserve(40) || g.from.held[g.key] != 1 || g.waited() != 0 {
		t.Fatalf("got %d bytes, %d pages, a wait of %v; want 100, 1, 0s", g.bytes, g.from.held[g.key], g.waited())
	}
	for range 2 {
		g.Idle()
		now = now.Add(time.Second)
	}
	if !g.share.TryAcquire(100) || len(g.from.held) != 0 {
		t.Error("an idle page still counts against the budget")
	}
	if got := g.waited(); got != 2*time.Second {
		t.Errorf("got a wait of %v; want 2s", got)
	}
}
