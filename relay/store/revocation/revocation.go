// Package revocation defines the revocation record: the revoked hosts, key rotations, denials
// and policies of a store. A relay copies it to the bucket, and merges it into a store that was
// restored or has gone back in time, so that a revoked host stays out.
//
// Each backend returns its whole record from its RevocationRecord method. The functions of this
// package work on a transaction of either backend.
package revocation

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/revrecord"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

// Version is the version of a Record's format.
const Version = revrecord.Version

// Record is a store's revocation record. It contains no mail. Its JSON is a stored format, and
// equal state encodes to equal bytes. [revrecord.Record] describes its fields, and its methods
// Validate and Lacks.
type Record = revrecord.Record

// The entries of a Record.
type (
	// Enrolment is a revoked host key.
	Enrolment = revrecord.Enrolment
	// Rotation is a change of a host's key.
	Rotation = revrecord.Rotation
	// PublishedLink is a rotation that a host published for a key the store did not know.
	PublishedLink = revrecord.PublishedLink
	// Denial refuses a host or a credential.
	Denial = revrecord.Denial
	// LiftedDenial is the tombstone of a denial that was removed.
	LiftedDenial = revrecord.LiftedDenial
	// DenyList is a signed deny list that was applied.
	DenyList = revrecord.DenyList
	// Policy is an operator's decision, or its removal.
	Policy = revrecord.Policy
)

// ReadChanges returns a part of a store's record: the entries about the subjects, which are host
// keys or subjects of policies, and the denials whose ID exceeds afterDenial. Its cost does not
// depend on the size of the record.
func ReadChanges(r store.Reader, subjects []string, afterDenial int64) (Record, error) {
	return revrecord.ReadChanges(tables.ReaderOf(r), subjects, afterDenial)
}

// Merge merges records, oldest first, into an open store as a restore would. It returns how many
// of their entries the store lacked, and changes nothing if none.
func Merge(ctx context.Context, tx store.Tx, records []Record, at time.Time) (lacked int, warnings []string, err error) {
	return revrecord.Merge(ctx, tables.TxOf(tx), records, at)
}
