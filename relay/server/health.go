package server

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// handleHealthz reports that the process is up. It does not depend on the database, which a
// restart of the relay would not repair.
func (c *call) handleHealthz() error { return c.sendOK(nil) }

// handleReadyz reports whether the store accepts writes; see [relay.Relay.Fresh]. A nearly full
// disk is listed but leaves the relay ready, because pulls and acks free space.
func (c *call) handleReadyz() error {
	problems, ready := c.checkReadiness()
	status := http.StatusOK
	if !ready {
		status = http.StatusServiceUnavailable
	}
	c.sendResponse(status, healthBody(ready, problems...))
	return nil
}

func healthBody(ok bool, problems ...string) []byte {
	b := append(strconv.AppendBool([]byte(`{"ok":`), ok), `,"problems":[`...)
	for i, p := range problems {
		b = wire.AppendString(appendComma(b, i), p)
	}
	return append(b, `]}`...)
}

func (c *call) checkReadiness() (problems []string, ready bool) {
	var h health
	if !c.relay.Shared() {
		c.readHealth(c.ctx, func(result health) { h = result })
	} else if h.err = c.relay.StoreProblem(); h.err == nil {
		h = c.sharedHealth()
	}
	switch {
	case errors.Is(h.err, store.ErrUnavailable):
		c.logOutage(h.err)
		return []string{h.err.Error()}, false
	case h.err != nil:
		c.log.Warn("not ready: cannot read the store", "id", c.id, "err", h.err)
		problems = append(problems, "the store cannot be read: check the relay's log")
		if c.relay.Damaged() {
			problems = append(problems, relay.DamageProblem)
		}
	default:
		problems = h.status.PublicProblems()
	}
	return append(problems, h.jobs...), h.err == nil && c.relay.Writable() && !c.relay.Suspended()
}

// health is what /readyz reads from the store.
type health struct {
	status relay.Status
	err    error    // the error from reading status
	jobs   []string // from Options.Problems
}

// readHealth calls report after each of its steps, with the result so far.
func (s *Server) readHealth(ctx context.Context, report func(health)) {
	h := health{jobs: []string{"the jobs were not checked because the database is slow to respond"}}
	h.status, h.err = s.relay.Status(ctx)
	report(h)
	h.jobs = nil
	if s.problems != nil && !errors.Is(h.err, store.ErrUnavailable) {
		h.jobs = s.problems(ctx)
	}
	report(h)
}

var errSlowStore = fmt.Errorf("%w: it is slow to respond", store.ErrUnavailable)

// readyChecks lets concurrent requests share one read of a shared store. The read takes
// many round trips and anyone can ask for it, so it must not occupy every connection.
type readyChecks struct {
	mu      sync.Mutex
	running *readyCheck // nil between reads
}

type readyCheck struct {
	result atomic.Pointer[health]
	done   chan struct{}
}

// sharedHealth returns what is known after at most Timeouts.Ready. A context cannot
// interrupt a query, so the read has its own goroutine.
func (s *Server) sharedHealth() health {
	s.checks.mu.Lock()
	check := s.checks.running
	if check == nil {
		check = &readyCheck{done: make(chan struct{})}
		check.result.Store(&health{err: errSlowStore})
		s.checks.running = check
		go s.runCheck(check)
	}
	s.checks.mu.Unlock()
	select {
	case <-check.done:
	case <-time.After(s.times.Ready):
	}
	return *check.result.Load()
}

func (s *Server) runCheck(check *readyCheck) {
	defer func() {
		if p := recover(); p != nil {
			check.result.Store(&health{err: fmt.Errorf("panic: %v", p)})
		}
		s.checks.mu.Lock()
		s.checks.running = nil
		s.checks.mu.Unlock()
		close(check.done)
	}()
	s.readHealth(context.Background(), func(h health) { check.result.Store(&h) })
}
