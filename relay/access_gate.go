package relay

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// accessGate refuses all hosts while the store may lack revocations: until the off-site record is
// merged, and while the store may have been replaced. The goroutines of requests, heartbeats and
// status checks use it, without a lock.
type accessGate struct {
	requireMerge bool
	mergedEpoch  atomic.Pointer[string]   // see checkOpen
	awaitsMerge  atomic.Bool              // as of the last Status
	pin          atomic.Pointer[storePin] // nil until PinStore
}

func newAccessGate(requireMerge bool) *accessGate { return &accessGate{requireMerge: requireMerge} }

var errAwaitingMerge = newError(Unavailable, "BUSY", "the relay must check its revocations before it serves hosts; try again")

// checkOpen refuses all hosts while the relay is suspended or the store is marked; see
// Options.RequireMerge. A mark is set only before the start or together with a new epoch, so it
// is read once in each epoch.
func (g *accessGate) checkOpen(v store.Reader) error {
	if g.isSuspended() {
		return errStoreReplaced
	}
	if !g.requireMerge {
		return nil
	}
	in, err := v.Info()
	if err != nil {
		return err
	}
	if merged := g.mergedEpoch.Load(); merged != nil && *merged == in.Epoch {
		return nil
	}
	reason, err := AwaitingMerge(v)
	if err != nil {
		return err
	}
	if reason != "" {
		return errAwaitingMerge
	}
	g.mergedEpoch.Store(&in.Epoch)
	return nil
}

// prefetch lists the reads of checkOpen.
func (g *accessGate) prefetch(v store.Reader) {
	if g.requireMerge {
		_, _ = v.Info()
	}
}

// isMerged reports whether no merge is awaited in an epoch. Unlike checkOpen, it does not cache
// its result, because a start may still mark the store.
func (g *accessGate) isMerged(v store.Reader, epoch string) (bool, error) {
	merged := g.mergedEpoch.Load()
	isCached := merged != nil && *merged == epoch
	if !g.requireMerge || isCached {
		return true, nil
	}
	reason, err := AwaitingMerge(v)
	return reason == "", err
}

// recordAwaitedMerge records for [Relay.Ready] whether hosts wait for a merge.
func (g *accessGate) recordAwaitedMerge(v store.Reader) error {
	err := g.checkOpen(v)
	g.awaitsMerge.Store(errors.Is(err, errAwaitingMerge))
	if errors.Is(err, errAwaitingMerge) || errors.Is(err, errStoreReplaced) {
		return nil
	}
	return err
}

// isOpen reports whether the relay is not suspended, and awaited no merge at the last Status.
func (g *accessGate) isOpen() bool { return !g.isSuspended() && !g.awaitsMerge.Load() }

// storePin is the last call of [Control.PinStore].
type storePin struct {
	created   time.Time
	suspended bool
}

var errStoreReplaced = newError(Unavailable, "BUSY", "the relay's store may have been replaced, so it serves no hosts until that is checked; try again")

// PinStore makes a replica enrol hosts only in the store that was created at the given time,
// because a database can be emptied and get a new store while the replica runs. If suspended
// is set, the relay refuses all hosts. Each call replaces the last.
func (r *Control) PinStore(created time.Time, suspended bool) {
	r.gate.pin.Store(&storePin{created, suspended})
	if suspended {
		r.polls.WakeAll()
	}
}

// Suspended reports whether [Control.PinStore] has made the relay refuse all hosts.
func (r *Relay) Suspended() bool { return r.gate.isSuspended() }

func (g *accessGate) isSuspended() bool {
	pin := g.pin.Load()
	return pin != nil && pin.suspended
}

// checkPinnedStore refuses a shared store that is not the pinned one.
func (r *Relay) checkPinnedStore(v store.Reader) error {
	pin := r.gate.pin.Load()
	if pin == nil || !r.Shared() {
		return nil
	}
	in, err := v.Info()
	if err == nil && !in.CreatedAt.Equal(pin.created) {
		return errStoreReplaced
	}
	return err
}
