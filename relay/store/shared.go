package store

import (
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Errors of a [Shared] store. Nothing was stored when it returns one of them.
var (
	// ErrUnavailable means that the database is down, read-only or busy. Later calls may
	// succeed. The error's text gives the reason and contains no address or credential.
	ErrUnavailable = errors.New("the database is unavailable")
	// ErrReadOnly means that the database serves reads, but refuses writes. Such an error is
	// also ErrUnavailable.
	ErrReadOnly = errors.New("the database is read-only")
	// ErrNotLeader means that the term in the context has ended; see [WithTerm].
	ErrNotLeader = errors.New("this replica is no longer the leader")
)

// UnavailableError is [ErrUnavailable] with its reason.
type UnavailableError struct {
	Reason string // contains no address or credential
}

func (e *UnavailableError) Error() string { return ErrUnavailable.Error() + ": " + e.Reason }
func (e *UnavailableError) Unwrap() error { return ErrUnavailable }

// Shared is a Store that several relay processes, the replicas, use concurrently.
// Updates still run one at a time across all of them. Its Reader is a [SharedReader],
// and its Tx is a [SharedTx].
type Shared interface {
	Store
	// Join makes this process a replica. Call it once, before serving. Until then, the store
	// delivers no wake-ups and leaves the handling of lost commits to the replicas.
	Join(Member)
	// Problem returns the reason why the database was last found unusable or read-only, or
	// nil. It does not block, and its result is at most a few seconds old.
	Problem() error
}

// RecentHostVersioner is a [HostVersioner] whose current version costs a round trip.
type RecentHostVersioner interface {
	// RecentHostVersion is HostVersion as of a fraction of a second ago. It does not block.
	RecentHostVersion() (version uint64, stable bool)
}

// Member holds the callbacks through which a [Shared] store notifies a replica.
type Member struct {
	// Rewound is called if the database may have lost commits, as after a failover. It
	// runs like a function passed to Update. It commits for exactly one replica, and no
	// replica reads or writes anything before that.
	Rewound func(tx Tx, reason string) error
	// Wake receives the hosts that another process passed to [SharedTx.Wake], after its
	// commit. A nil list means all hosts. It must not block.
	Wake func(hosts []wire.PublicKey)
}

// Lease identifies the leader, the replica that runs the jobs. The zero value means
// that there has never been one.
type Lease struct {
	Holder  string
	Term    int64     // increases whenever a replica takes the lease
	Expires time.Time // on the database's clock
}

// Entry is a short-lived value that replicas share, such as an enrolment challenge.
// Backups omit entries. The store reads Expires only in PruneEntries, and for
// [EntryReplica].
type Entry struct {
	Kind, Key string
	Value     []byte
	Expires   time.Time // on the database's clock
}

// EntryReplica is the kind of entry that each replica renews while it runs. A store
// cannot be replaced or moved until all of them are removed or have expired.
const EntryReplica = "replica"

// SharedReader is the part of a [Shared] store's Reader that coordinates replicas.
type SharedReader interface {
	// Now returns the database's time near the start of the transaction.
	Now() (time.Time, error)
	// Lease returns the last lease that was set, even if it has expired.
	Lease() (Lease, error)
	// Entry returns an entry, even if it has expired, or ErrNotFound.
	Entry(kind, key string) (Entry, error)
	// Entries returns up to limit entries of a kind whose key is greater than after, in
	// order. It includes expired ones.
	Entries(kind, after string, limit int) ([]Entry, error)
	// CountEntries counts the entries of a kind, including expired ones, up to limit.
	CountEntries(kind string, limit int) (int, error)
}

// SharedTx is the part of a [Shared] store's Tx that coordinates replicas.
type SharedTx interface {
	SharedReader
	// SetLease replaces the lease.
	SetLease(Lease) error
	// PutEntry adds or replaces an entry.
	PutEntry(Entry) error
	// RemoveEntry removes an entry, if there is one.
	RemoveEntry(kind, key string) error
	// PruneEntries removes up to limit entries of a kind that expired before the given time.
	PruneEntries(kind string, before time.Time, limit int) (pruned int64, err error)
	// Wake notifies the other replicas, after the commit, to end a host's long polls.
	// WakeAll does so for all hosts. Neither adds a round trip.
	Wake(host wire.PublicKey)
	WakeAll()
}

type termKey struct{}

// WithTerm returns a context for the leader's writes. With it, Update on a [Shared] store
// returns ErrNotLeader unless the lease still has this term. Other stores ignore it.
func WithTerm(ctx context.Context, term int64) context.Context {
	return context.WithValue(ctx, termKey{}, term)
}

// Term returns the term that [WithTerm] set, or 0.
func Term(ctx context.Context) int64 {
	term, _ := ctx.Value(termKey{}).(int64)
	return term
}
