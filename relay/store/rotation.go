package store

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// MaxPublishedRotations is the maximum number of published rotations stored per host.
const MaxPublishedRotations = 1000

// Rotation is a recorded change of a host's key.
type Rotation struct {
	Old, New wire.PublicKey
	Name     string
	Record   []byte // {rec, old_sig, new_sig} as canonical JSON
	At       time.Time
}

// RotationReader follows hosts across their keys.
type RotationReader interface {
	// RecordedRotation returns the rotation of an old key that Tx.Rotate recorded.
	RecordedRotation(old wire.PublicKey) (Rotation, error)
	// PublishedRotation returns the rotation of an old key that PublishRotations stored.
	PublishedRotation(old wire.PublicKey) (Rotation, error)
	// CurrentKey returns the last key that key was rotated to, or key itself. Its cost is bounded.
	CurrentKey(key wire.PublicKey) (wire.PublicKey, error)
	// FormerShareUsage sums ShareUsage over the keys that led to sender, which
	// is a current key.
	FormerShareUsage(target, sender wire.PublicKey) (Usage, error)
	// LaterKeys returns up to limit keys that follow key in recorded or published rotations, nearest
	// first. It shows what to prefetch.
	LaterKeys(key wire.PublicKey, limit int) ([]wire.PublicKey, error)
	// LiveKeys returns keys that have a live enrolment and no successor, each with former keys of its
	// host. It may omit any key, which the caller must then look up by itself.
	LiveKeys(keys []wire.PublicKey) (map[wire.PublicKey][]wire.PublicKey, error)
	// MaybeRevoked returns keys in any order, without those whose host's current key is known not to be revoked.
	MaybeRevoked(keys []wire.PublicKey) ([]wire.PublicKey, error)
}

// RotationTx stores rotations that the relay did not perform itself.
type RotationTx interface {
	// PublishRotations stores links for PublishedRotation and changes nothing
	// else. It skips a link whose old key already has one, and the first links
	// of the list if the host would exceed MaxPublishedRotations under all its
	// keys. It returns ErrFull if the disk is full.
	PublishRotations(host wire.PublicKey, links []Rotation) error
	// RotateInto applies a rotation whose new key has been rotated already. It records r and revokes
	// r.Old as Tx.Rotate does, but moves the host's data to current, the last key that r.New was rotated to.
	RotateInto(current wire.PublicKey, r Rotation) (moved int64, err error)
}
