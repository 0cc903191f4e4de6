package server

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay"
)

func TestBudgetFollowsSetLimits(t *testing.T) {
	l := relay.DefaultLimits()
	r := relay.Detached(relay.Options{Limits: l})
	s := New(Options{Relay: r})
	first := s.currentBudget()
	l.MaxBatch++
	r.SetLimits(l)
	if s.currentBudget() != first {
		t.Error("an unrelated limit replaced the budget")
	}
	l.BodyBytesInFlight = maxBody
	r.SetLimits(l)
	if b := s.currentBudget(); b.bodies.memory.total != maxBody || b.pageMemory.total != maxBody {
		t.Errorf("got %d for bodies, %d for pages; want %d", b.bodies.memory.total, b.pageMemory.total, maxBody)
	}
}
