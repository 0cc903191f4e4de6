package store

import "time"

// Watch lets a polling loop skip its reads while the store is idle. The zero Watch is due, so
// reset it after a failure, or while work is pending.
type Watch struct {
	changes uint64
	readAt  time.Time
}

// Due reports whether the caller must read now: the store may have changed or has a problem,
// or the last read was a minute ago.
func (w *Watch) Due(st Store, now time.Time) bool {
	changes, known := CountChanges(st)
	if !known {
		return true
	}
	if changes == w.changes && now.Sub(w.readAt).Abs() < time.Minute {
		return false
	}
	*w = Watch{changes, now}
	return true
}

// CountChanges returns st.Changes. known is false if the caller must assume a change, because the
// store is not shared or has a problem.
func CountChanges(st Store) (changes uint64, known bool) {
	return st.Changes(), st.IsShared() && st.Problem() == nil
}
