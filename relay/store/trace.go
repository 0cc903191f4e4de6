package store

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// States of a Copy.
const (
	CopyQueued    = "queued"
	CopyHeld      = "held"
	CopyAcked     = "acked"
	CopyExpired   = "expired"
	CopyDiscarded = "discarded"
	CopyUnknown   = "unknown" // it left the queue, and the store has no record of how
)

// Copy describes an accepted item for one target. Its keys are those that the item is
// stored under, and may since have been rotated.
type Copy struct {
	DedupKey
	Seq        int64
	AcceptedAt time.Time
	State      string
	Dropped    bool      // it was removed without an ack; State may still be CopyUnknown
	DroppedAt  time.Time // zero unless State is CopyExpired or CopyDiscarded
}

// TraceReader finds items by ID or time alone, for as long as they have dedup rows or are
// held. Unless it filters them, the cost of a method depends only on how many it returns.
type TraceReader interface {
	// Copies returns up to limit copies with an item ID, in no particular order.
	Copies(itemID string, limit int) ([]Copy, error)
	// CopiesWithPrefix is like Copies for the IDs that start with prefix.
	CopiesWithPrefix(prefix string, limit int) ([]Copy, error)
	// CopiesBefore calls each for the copies before a cursor that match q, newest first, until it
	// returns false. It examines little more than the copies of that period; see [SearchReader].
	CopiesBefore(before CopyCursor, q CopyQuery, each func(Copy, CopyCursor) bool) error
	// QueuedBefore counts the target's queued items below seq, up to limit.
	QueuedBefore(target wire.PublicKey, seq int64, limit int) (int, error)
}

// CopyCursor is a position among the copies in order of acceptance.
type CopyCursor struct {
	AcceptedAt time.Time
	Row        DedupKey // breaks ties; if zero, only earlier times follow
}

// TraceTx updates the records that a [TraceReader] reads.
type TraceTx interface {
	// DropAs is like Tx.Drop and records the reason: CopyExpired or CopyDiscarded.
	DropAs(it Item, state string, at time.Time) error
	// PurgeDedup examines up to limit dedup rows after a cursor and deletes those whose
	// sender or target is in hosts, which must include former keys. Start with the zero
	// cursor and continue with next until it is zero.
	PurgeDedup(hosts map[wire.PublicKey]bool, after DedupKey, limit int) (deleted int64, next DedupKey, err error)
}
