package server

// memoryBudget is the memory that requests share under one value of the limit
// body_bytes_in_flight. A request keeps the budget it started with, so after a change
// both the old and the new one are in use until the older requests end.
type memoryBudget struct {
	bodies     *bufferPool
	pageMemory *memoryPool
}

// currentBudget returns the budget for the current value of body_bytes_in_flight.
func (s *Server) currentBudget() *memoryBudget {
	for {
		b := s.lastBudget.Load()
		total := s.relay.Limits().BodyBytesInFlight
		if b != nil && b.pageMemory.total == total {
			return b
		}
		s.lastBudget.CompareAndSwap(b, &memoryBudget{newBufferPool(newMemoryPool(total, s.times.Share)), newMemoryPool(total, s.times.Share)})
	}
}
