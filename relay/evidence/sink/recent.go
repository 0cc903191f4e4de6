package sink

import "github.com/google/uuid"

// recentIDs is a set of the most recently added IDs, with a fixed capacity.
type recentIDs struct {
	order []uuid.UUID // a ring buffer
	next  int         // the index of the oldest ID, once order is full
	known map[uuid.UUID]struct{}
}

func newRecentIDs(n int) recentIDs {
	return recentIDs{order: make([]uuid.UUID, 0, n), known: make(map[uuid.UUID]struct{})}
}

func (r *recentIDs) has(id uuid.UUID) bool {
	_, ok := r.known[id]
	return ok
}

func (r *recentIDs) add(id uuid.UUID) {
	if r.has(id) {
		return
	}
	if len(r.order) < cap(r.order) {
		r.order = append(r.order, id)
	} else {
		delete(r.known, r.order[r.next])
		r.order[r.next] = id
		r.next = (r.next + 1) % len(r.order)
	}
	r.known[id] = struct{}{}
}
