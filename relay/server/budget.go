package server

import (
	"github.com/agentmbx/agentmbx/relay/internal/progress"
	"github.com/agentmbx/agentmbx/relay/server/internal/budget"
)

// uncounted is the size up to which a body or a response needs no claim. It is a part of the
// cost of a connection, so acks and ordinary messages never wait for memory.
const uncounted = 8 << 10

// workFactor is the memory for handling a body, as a multiple of its size: for the signed
// payload first, then for the decoded content and the database driver's copies.
const workFactor = 3

// memoryBudget is the memory that requests share under one value of the limit
// body_bytes_in_flight, which is the size of each pool. A request keeps the budget it started
// with, so after a change both the old and the new one are in use until the older requests end.
type memoryBudget struct {
	size                      int64
	bodies, work, responses   *budget.Pool
	slowBodies, slowResponses *progress.Pool // the parts that slow transfers may hold
}

// currentBudget returns the budget for the current value of body_bytes_in_flight.
func (s *Server) currentBudget() *memoryBudget {
	for {
		b, n := s.lastBudget.Load(), s.relay.Limits().BodyBytesInFlight
		if b != nil && b.size == n {
			return b
		}
		s.lastBudget.CompareAndSwap(b, &memoryBudget{n, budget.NewPool(n), budget.NewPool(n), budget.NewPool(n), progress.NewPool(n), progress.NewPool(n)})
	}
}

// reserve grows a claim as [budget.Claim.Grow] does, or returns errBusy. If connections are
// scarce, a request that holds no memory yet does not wait, so that others can connect.
//
// Slow clients can hold the memory while the server is idle, so the wait does not count as queued work.
func (c *call) reserve(claim *budget.Claim, size, final int64) error {
	c.conn.Working()
	if claim.Grow(c.ctx, size, final, 0) {
		return nil
	}
	if c.bodyClaim.Held() > 0 || !c.conn.Crowded() {
		defer c.pauseWork()()
		if claim.Grow(c.ctx, size, final, c.times.Share) {
			return nil
		}
	}
	if err := c.ctx.Err(); err != nil {
		return err
	}
	c.relay.RecordShortage()
	return errBusy
}
