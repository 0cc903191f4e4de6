package store

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Versions lets callers cache what they have read about hosts. Values that a later View reads stay
// current for as long as the version is the same. Nothing may be cached while stable is false.
type Versions interface {
	// HostVersion changes whenever an enrolment, denial or policy does. On a shared store, it costs a round trip.
	HostVersion() (version uint64, stable bool)
	// RecentHostVersion is HostVersion as of a fraction of a second ago. It does not block.
	RecentHostVersion() (version uint64, stable bool)
	// VersionOfHost changes with a key's access and sender list, with any host's revocation or
	// rotation, and with the epoch and the policies. It is certain to include another process's commit
	// only after CatchUp or HostVersion.
	VersionOfHost(wire.PublicKey) (version uint64, stable bool)
	// VersionOfQueue is like VersionOfHost, and also changes when the key's queue gets an item.
	VersionOfQueue(wire.PublicKey) (version uint64, stable bool)
	// CatchUp makes the versions include every commit before a time, or returns false. It may make a
	// round trip, so do not call it in a transaction.
	CatchUp(before time.Time) bool
	// PeersDigest changes when a key in a host's sender list is rotated, revoked or marked as stolen.
	PeersDigest(ctx context.Context, host wire.PublicKey) (string, error)
}
