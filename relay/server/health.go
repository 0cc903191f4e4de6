package server

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/fault"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// handleHealthz reports that the process is up. It does not depend on the database, which a
// restart of the relay would not repair.
func (c *call) handleHealthz() error { return c.sendOK(nil) }

// handleReadyz reports whether hosts can be served; see [relay.Relay.Ready]. A nearly full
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
		h = c.readHealth(c.ctx, nil)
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
			problems = append(problems, relay.DamageText())
		}
	default:
		problems = h.status.PublicProblems()
	}
	return append(problems, h.jobs...), h.err == nil && c.relay.Ready()
}

// health is what /readyz reads from the store.
type health struct {
	status relay.Status
	err    error    // the error from reading status
	jobs   []string // from Options.Problems
}

// readHealth reads the store's status and then the jobs' problems. In between, it stores
// the result so far in partial, unless that is nil.
func (s *Server) readHealth(ctx context.Context, partial *atomic.Pointer[health]) (h health) {
	h.status, h.err = s.relay.Status(ctx)
	if s.problems == nil || errors.Is(h.err, store.ErrUnavailable) {
		return h
	}
	if partial != nil {
		partial.Store(&health{status: h.status, err: h.err, jobs: []string{"the jobs were not checked because the database is slow to respond"}})
	}
	h.jobs = s.problems(ctx)
	return h
}

var errSlowStore = fmt.Errorf("%w: it is slow to respond", store.ErrUnavailable)

// readyChecks lets concurrent requests share one read of a shared store. The read takes
// many round trips and anyone can ask for it, so it must not occupy every connection.
type readyChecks struct {
	mu      sync.Mutex
	read    fault.Single[health]
	partial *atomic.Pointer[health] // the partial result of the latest read
}

// joinHealthRead returns the running read, or starts one. Each read has its own partial result,
// which outlives it, because the read may end just after a request has stopped waiting.
func (s *Server) joinHealthRead() (*fault.Call[health], *atomic.Pointer[health]) {
	s.checks.mu.Lock()
	defer s.checks.mu.Unlock()
	partial := new(atomic.Pointer[health])
	read, started := s.checks.read.Isolate(context.Background(), s.log, func(ctx context.Context) (health, error) {
		return s.readHealth(ctx, partial), nil
	})
	if started {
		s.checks.partial = partial
	}
	return read, s.checks.partial
}

// sharedHealth returns what is known after at most Timeouts.Ready. A context cannot
// interrupt a query, so the read is isolated.
func (s *Server) sharedHealth() health {
	read, partial := s.joinHealthRead()
	ctx, cancel := context.WithTimeoutCause(context.Background(), s.times.Ready, errSlowStore)
	defer cancel()
	h, err := read.Wait(ctx, 0)
	if err == nil {
		return h
	}
	if known := partial.Load(); known != nil && errors.Is(err, errSlowStore) {
		return *known
	}
	return health{err: err}
}
