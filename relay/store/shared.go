package store

import (
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Errors of a shared store. Nothing was stored when it returns one of them.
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

// Replication is the part of a [Store] that is for a shared store: one that several relay processes,
// the replicas, use concurrently. Updates still run one at a time across all of them. On any other
// store, the methods do nothing and return zero values.
type Replication interface {
	// IsShared reports whether the store is shared.
	IsShared() bool
	// Join makes this process a replica. Call it once, before serving. Until then, the store
	// delivers no wake-ups and leaves the handling of lost commits to the replicas.
	Join(Member)
	// Problem returns the reason why the database was last found unusable or read-only, or
	// nil. It does not block, and its result is at most a few seconds old.
	Problem() error
	// Changes returns a number that increases within a few seconds of any process's commit,
	// unless that was routine. It does not use the database.
	Changes() uint64
	// LockShare returns the share of the last two minutes, from 0 to 1, for which this process held the write lock.
	LockShare() float64
	// CheckLogin opens a new connection, because the open ones may outlive the credentials.
	CheckLogin(context.Context) error
}

// Member holds the callbacks through which a shared store notifies a replica.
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

// SharedReader coordinates replicas. Apart from the first two, its methods fail unless the store is shared.
type SharedReader interface {
	// IsShared reports whether the store is shared.
	IsShared() bool
	// Place identifies the database. It is the same for every replica, differs for a copy, and is "" unless the store is shared.
	Place() (string, error)
	// Now returns the database's time near the start of the transaction.
	Now() (time.Time, error)
	// Lease returns the last lease that was set, even if it has expired.
	Lease() (Lease, error)
	// Entry returns an entry, even if it has expired, or ErrNotFound.
	Entry(kind, key string) (Entry, error)
	// Entries returns up to limit entries of a kind whose key is greater than after, in
	// order. It includes expired ones.
	Entries(kind, after string, limit int) ([]Entry, error)
	// ExpiryRange returns the first and the last expiry of the entries of a kind.
	ExpiryRange(kind string) (first, last time.Time, err error)
}

// SharedTx coordinates replicas. Unless the store is shared, its methods return an error or do nothing.
type SharedTx interface {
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
	// MarkRoutine declares that the writes of this Update give no background task new work.
	MarkRoutine()
}

type termKey struct{}

// WithTerm returns a context for the leader's writes. With it, Update on a shared store
// returns ErrNotLeader unless the lease still has this term. Other stores ignore it.
func WithTerm(ctx context.Context, term int64) context.Context {
	return context.WithValue(ctx, termKey{}, term)
}

// Term returns the term that [WithTerm] set, or 0.
func Term(ctx context.Context) int64 {
	term, _ := ctx.Value(termKey{}).(int64)
	return term
}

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
