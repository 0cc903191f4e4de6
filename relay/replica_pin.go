package relay

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// storePin is the last call of [Relay.PinStore].
type storePin struct {
	created   time.Time
	suspended bool
}

var errStoreReplaced = newError(Unavailable, "BUSY", "the relay's store may have been replaced, so it serves no hosts until that is checked; try again")

// PinStore makes a replica enrol hosts only in the store that was created at the given time,
// because a database can be emptied and get a new store while the replica runs. If suspended
// is set, the relay refuses all hosts. Each call replaces the last.
func (r *Relay) PinStore(created time.Time, suspended bool) {
	r.pin.Store(&storePin{created, suspended})
	if suspended {
		r.polls.WakeAll()
	}
}

// Suspended reports whether [Relay.PinStore] has made the relay refuse all hosts.
func (r *Relay) Suspended() bool {
	pin := r.pin.Load()
	return pin != nil && pin.suspended
}

// checkPinnedStore refuses a shared store that is not the pinned one.
func (r *Relay) checkPinnedStore(v store.Reader) error {
	pin := r.pin.Load()
	if pin == nil || !r.Shared() {
		return nil
	}
	in, err := v.Info()
	if err == nil && !in.CreatedAt.Equal(pin.created) {
		return errStoreReplaced
	}
	return err
}
