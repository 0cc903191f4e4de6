package server

// budget is the memory that requests share under one value of the limit
// body_bytes_in_flight. A request keeps the budget it started with, so after a change
// both the old and the new one are in use until the older requests end.
type budget struct {
	bodies    *bodies
	pageShare *share
}

// currentBudget returns the budget for the limit in force.
func (s *Server) currentBudget() *budget {
	for {
		b := s.lastBudget.Load()
		total := s.relay.Limits().BodyBytesInFlight
		if b != nil && b.pageShare.total == total {
			return b
		}
		s.lastBudget.CompareAndSwap(b, &budget{newBodies(newShare(total, s.times.Share)), newShare(total, s.times.Share)})
	}
}
