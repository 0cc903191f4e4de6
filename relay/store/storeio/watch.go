package storeio

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
)

// Watch lets a polling loop skip its reads while the store is idle. The zero Watch is due, so
// reset it after a failure, or while work is pending.
type Watch struct {
	changes uint64
	readAt  time.Time
}

// Due reports whether the caller must read now: the store may have changed or has a problem,
// or the last read was a minute ago.
func (w *Watch) Due(st *capability.Store, now time.Time) bool {
	changes, known := st.CountChanges()
	if !known {
		return true
	}
	if changes == w.changes && now.Sub(w.readAt).Abs() < time.Minute {
		return false
	}
	*w = Watch{changes, now}
	return true
}

// MarkRoutine keeps an Update from making any Watch due; see [store.RoutineTx].
func MarkRoutine(tx store.Tx) { capability.TxOf(tx).MarkRoutine() }
