package sink

import "github.com/google/uuid"

// recentIDs knows the last events that were added, so many of them.
type recentIDs struct {
	order []uuid.UUID // a ring
	next  int         // the place of the oldest, once it is full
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
