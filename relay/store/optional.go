package store

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// The interfaces in this file are optional. A backend implements a Reader
// interface on both its Reader and its Tx, and the matching Tx interface with
// it. The relay advertises only the features that its backend supports.

// MaxPublishedRotations is the maximum number of published rotations stored per host.
const MaxPublishedRotations = 1000

// MaxEncAdBytes is the size of the largest encryption key advertisement that the relay
// accepts. Reader.EncAd may report a larger one as not found.
const MaxEncAdBytes = 4 << 10

// RotationReader finds rotations by their old key. Both methods return
// ErrNotFound if there is none.
type RotationReader interface {
	// RecordedRotation returns the rotation that Tx.Rotate recorded.
	RecordedRotation(old wire.PublicKey) (Rotation, error)
	// PublishedRotation returns the rotation that PublishRotations stored.
	PublishedRotation(old wire.PublicKey) (Rotation, error)
}

// RotationTx stores rotations that the relay did not perform itself.
type RotationTx interface {
	// PublishRotations stores links for PublishedRotation and changes nothing
	// else. It skips a link whose old key already has one, and the first links
	// of the list if the host would exceed MaxPublishedRotations under all its
	// keys. It returns ErrFull if the disk is full.
	PublishRotations(host wire.PublicKey, links []Rotation) error
}

// LateRotationTx applies a rotation whose new key has been rotated already.
type LateRotationTx interface {
	// RotateInto records r and revokes r.Old as Tx.Rotate does, but moves the host's
	// data to current, the last key that r.New was rotated to.
	RotateInto(current wire.PublicKey, r Rotation) (moved int64, err error)
}

// RedeliveryReader reports why an item left its queue.
type RedeliveryReader interface {
	// WasAcked reports whether the target acked the item that Reader.Dedup
	// finds. It is false for an unknown, queued, held or dropped item.
	WasAcked(DedupKey) (bool, error)
}

// RedeliveryTx allows an acked item to be inserted again.
type RedeliveryTx interface {
	RedeliveryReader
	// ForgetAcked removes the item's dedup row if WasAcked is true.
	ForgetAcked(DedupKey) error
}

// LineageReader follows a host across its recorded rotations at bounded cost.
type LineageReader interface {
	// CurrentKey returns the last key that key was rotated to, or key itself.
	CurrentKey(key wire.PublicKey) (wire.PublicKey, error)
	// FormerShareUsage sums ShareUsage over the keys that led to sender, which
	// is a current key.
	FormerShareUsage(target, sender wire.PublicKey) (Usage, error)
}

// ListingReader searches the sender lists by sender.
type ListingReader interface {
	// ListedBy returns the targets whose sender lists name sender.
	ListedBy(sender wire.PublicKey) ([]wire.PublicKey, error)
}

// SenderListTimeReader reads a sender list's time without its record, which may have
// megabytes if a version before 0.8.0 stored it.
type SenderListTimeReader interface {
	// SenderListTime returns the IAT of target's sender list, or ErrNotFound.
	SenderListTime(target wire.PublicKey) (time.Time, error)
}

// HostVersioner is a Store that lets callers cache enrolments, denials and policies.
type HostVersioner interface {
	// HostVersion returns a number that changes whenever an enrolment, denial or policy
	// does. Values read by a later View stay current for as long as HostVersion returns
	// the same number. Nothing may be cached while stable is false.
	HostVersion() (version uint64, stable bool)
}
