package server

//test:file core

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

func TestBudgetFollowsSetLimits(t *testing.T) {
	l := relay.DefaultLimits()
	r := relay.Detached(relay.Options{Store: new(sqlite.Store), Limits: l}) // the budget uses no store
	s := New(Options{Relay: r.Relay})
	first := s.currentBudget()
	l.MaxBatch++
	r.SetLimits(l)
	if s.currentBudget() != first {
		t.Error("an unrelated limit replaced the budget")
	}
	l.BodyBytesInFlight = maxBody
	r.SetLimits(l)
	if got := s.currentBudget().size; got != maxBody {
		t.Errorf("got a budget of %d; want %d", got, maxBody)
	}
}
