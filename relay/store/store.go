package store

import (
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Errors that callers can test for with [errors.Is].
var (
	// ErrNotFound means that the requested row does not exist.
	ErrNotFound = errors.New("not found")
	// ErrFull means that there is too little disk space for new mail. Pulls and acks
	// still work. Writes succeed again, without a restart, once space is freed.
	ErrFull = errors.New("the store is out of disk space")
	// ErrUnknownOutcome means that the commit may or may not have happened. The relay's
	// writes are idempotent, so the caller can retry.
	ErrUnknownOutcome = errors.New("the outcome of the commit is unknown")
	// ErrGone means that the store was moved or replaced while it was open. The write
	// was not stored, and later writes fail too.
	ErrGone = errors.New("the store was moved or deleted while it was open; put the store back and restart the relay")
	// ErrClosed means that the store was closed before the call started.
	ErrClosed = errors.New("the store is closed")
	// ErrNameTaken means that another live host of the same account has the name.
	ErrNameTaken = errors.New("another host of the account has that name")
	// ErrRunning means that an earlier run of the job has not finished.
	ErrRunning = errors.New("the job is running")
)

// Store is the relay's durable state. It is safe for concurrent use.
type Store interface {
	Versions
	Replication

	// Update runs fn in a transaction and returns after the commit. If it returns an
	// error other than ErrUnknownOutcome, none of fn's writes are stored. Concurrent
	// calls may share a commit, but a failing fn undoes only its own work.
	//
	// fn may run more than once. It must not block, and must use only tx and its own
	// variables. ctx limits the wait before fn starts; after that, Update waits for the
	// result.
	Update(ctx context.Context, fn func(tx Tx) error) error
	// View runs fn on a consistent snapshot that includes every Update that returned
	// before the call. It never waits for a writer.
	View(ctx context.Context, fn func(r Reader) error) error
	// Check verifies the store's integrity and compares every counter with a full
	// count. It reads all data, and is meant for tests and verification.
	Check(ctx context.Context) error
	// ScanItems calls damaged for each queued or held item that is not Intact,
	// without Wire and outside any transaction. It stops at the first error.
	ScanItems(ctx context.Context, damaged func(Item) error) error
	// Damage returns the first corruption error of any read or write of a file, or nil.
	Damage() error
	// Size returns the store's disk usage and the free disk space. If the store was
	// moved or replaced, it returns ErrGone and the values it can still read.
	Size(ctx context.Context) (Size, error)
	// Close releases the store. Later calls return ErrClosed.
	Close() error
}

// Size is a store's disk usage, in bytes.
type Size struct {
	Data int64 `json:"data_bytes"` // the tables
	Log  int64 `json:"log_bytes"`  // the write-ahead log, or the backend's equivalent
	Free int64 `json:"free_bytes"` // free space on the device
	Disk int64 `json:"disk_bytes"` // capacity of the device
	Low  bool  `json:"low"`        // new mail is refused because the disk is nearly full
	// Reusable is the part of Data+Log that is free pages.
	Reusable int64 `json:"reusable_bytes"`
}

// LeastFree returns the free space that a device of the given size must have for the
// store to accept new mail: 32 MiB, or a tenth of the device if that is less.
func LeastFree(size int64) int64 { return min(32<<20, size/10) }

// Info is a store's metadata.
type Info struct {
	RelayKey   wire.PublicKey
	Epoch      string
	Heartbeat  time.Time // when a relay last recorded that it was running
	ExpiryFrom time.Time // items accepted before this time never expire
	CreatedAt  time.Time
	Schema     int
}

// Totals counts a store's enrolments and items. Reading it takes constant time.
type Totals struct {
	Enrolments int64 `json:"enrolments"` // live enrolments only
	Items      int64 `json:"items"`      // queued and held
	Bytes      int64 `json:"bytes"`
	Held       int64 `json:"held"` // included in Items
}

// Enrolment records that a host may use the relay. Key identifies the host; Name is
// only a label.
type Enrolment struct {
	Key          wire.PublicKey
	Name         string
	OwnerFP      string // claimed by the host; not used for any decision
	Account      string // verified by an authority, or ""
	Org          string
	AuthorizedBy string
	ClientID     string // the account's credential, or ""
	EnrolledAt   time.Time
	RevokedAt    time.Time // zero while live; never cleared once set
	SessionEnds  time.Time // zero if the host has no session; for a job, its deadline
}

// IsJob reports whether the enrolment is that of a job, which lasts only until SessionEnds.
func (e Enrolment) IsJob() bool { return wire.IsJob(e.Name, e.Key) }

// Live reports whether the host may still use the relay.
func (e Enrolment) Live() bool { return e.RevokedAt.IsZero() }

// Denial is a removable block, added by an operator or from the issuer's deny list. It
// denies the hosts that match both HostFP and ClientID.
type Denial struct {
	ID       int64  // assigned by the store
	HostFP   string // fingerprint of the host key, or "" for any
	ClientID string // or "" for any
	Reason   string
	Source   string // who added it
	AddedAt  time.Time
	Until    time.Time // zero means until it is removed
}

// LiftedDenial is the tombstone of a denial that was removed. A missing id does not prove a
// removal: two stores restored from one backup assign the same ids to different denials.
// Its JSON is a stored format.
type LiftedDenial struct {
	ID     int64  `json:"id"`
	Digest string `json:"digest"`
}

// DenyList records that an issuer's deny list has been applied.
type DenyList struct {
	ID      string // the token's jti
	Source  string // as in Denial
	IAT     time.Time
	Expires time.Time // after this the list is too old to apply, and the record may be deleted
}

// SenderList is a target's published list of the hosts that may push to it.
type SenderList struct {
	Target  wire.PublicKey
	Senders []wire.PublicKey // current keys; a rotation replaces a key here
	IAT     time.Time
	Record  []byte // the signed record as received, in canonical form
	Sig     string
}

// EncKey is a host's v1 encryption key and its signature.
type EncKey struct {
	EncPub, Sig string
	At          time.Time
}

// MaxEncAdBytes is the size of the largest encryption key advertisement that the relay
// accepts. Version 0.7.0 stored larger ones, which Reader.EncAd may report as not found.
const MaxEncAdBytes = 4 << 10

// EncAd is a host's v2 encryption key advertisement.
type EncAd struct {
	Record []byte // canonical JSON
	Sig    string
	At     time.Time
}

// Kinds of item.
const (
	KindEnvelope = "envelope"
	KindReceipt  = "receipt"
	KindExpired  = "expired"
)

// Item is one unit of mail for one target.
type Item struct {
	Target     wire.PublicKey
	Seq        int64
	Kind       string
	ID         string
	Sender     wire.PublicKey
	SenderHost string // the sender's name at the time of the push
	Hash       [32]byte
	Size       int64 // len(Wire), set even if Wire is omitted
	AcceptedAt time.Time
	ExpiresAt  time.Time // zero means never
	Held       bool      // the item is in quarantine, not in its queue
	Wire       []byte
}

// HeldItem is an item in quarantine. Pulls and acks ignore it. It keeps its dedup row
// and sequence number, still counts against quotas, follows its target's key rotations
// and still expires.
type HeldItem struct {
	Item
	HeldAt        time.Time
	Actor, Reason string
}

// Dedup records that an item was accepted, so that a repeated push is recognised. It is
// kept after the item is removed.
type Dedup struct {
	Hash       [32]byte
	Seq        int64
	AcceptedAt time.Time
}

// DedupKey identifies a dedup row.
type DedupKey struct {
	Sender wire.PublicKey
	ItemID string
	Target wire.PublicKey
}

// Usage is the amount of mail in a queue, a sender's share of a queue or an account.
type Usage struct{ Items, Bytes int64 }

// Plus returns the sum of u and v.
func (u Usage) Plus(v Usage) Usage { return Usage{u.Items + v.Items, u.Bytes + v.Bytes} }

// MiB returns Bytes in MiB, rounded down.
func (u Usage) MiB() int64 { return u.Bytes >> 20 }

// Queue summarises a target's queue.
type Queue struct {
	Target      wire.PublicKey
	Usage                 // queued and held items
	Held        Usage     // the part of Usage that is in quarantine
	Oldest      time.Time // when the first queued item was accepted; zero if there is none
	Head, Acked int64
}

// QueueOrder is a sort order for [Reader.Queues].
type QueueOrder string

// Sort orders for queues. Ties are ordered by key. Sizes are compared in whole MiB, so
// that few pushes change a queue's position.
const (
	ByDepth  QueueOrder = "depth"  // most items first
	ByBytes  QueueOrder = "bytes"  // most whole MiB first; omits queues below 1 MiB
	ByOldest QueueOrder = "oldest" // longest waiting first; omits queues with no queued item
)

// ItemMark is a cursor into the items, ordered by target and seq.
type ItemMark struct {
	Target wire.PublicKey
	Seq    int64
}

// Outcomes of a run.
const (
	OutcomeOK      = "ok"
	OutcomeFailed  = "failed"
	OutcomeCrashed = "crashed" // the process ended during the run
)

// Run is one run of a job. An unfinished run is the job's lease: no other run of that
// job can start.
type Run struct {
	ID         int64
	Job        string
	AskedBy    string // the schedule, or the actor who started it
	Holder     string // the process that runs it
	StartedAt  time.Time
	FinishedAt time.Time // zero while it runs
	Outcome    string    // "" while it runs
	Detail     string
}

// Op is an entry in the relay log.
type Op struct {
	ID      int64
	At      time.Time
	Op      string
	Receipt []byte // JSON
}

// StateRow is a named JSON value; package state lists the names.
type StateRow struct {
	Name  string
	Value []byte
}

// Reader reads from a store. Methods return [ErrNotFound] for a missing row; any other
// error comes from the backend.
//
// Methods that take an each function stop when it returns false. The caller may keep
// the values passed to it. The cost of a listing depends on the number of rows it
// returns, not on the size of the store.
type Reader interface {
	// Info returns the store's metadata.
	Info() (Info, error)
	// Totals returns the store's counters.
	Totals() (Totals, error)

	// Enrolment returns the enrolment of a key, live or revoked.
	Enrolment(key wire.PublicKey) (Enrolment, error)
	// LiveByName returns up to limit live enrolments with a name, ignoring case.
	LiveByName(name string, limit int) ([]Enrolment, error)
	// LiveInAccount returns the account's live host with the given name.
	LiveInAccount(account, name string) (Enrolment, error)
	// ByClientID returns up to limit enrolments of a credential, including revoked
	// ones, ordered by key.
	ByClientID(clientID string, limit int) ([]Enrolment, error)
	// Denied returns the denial that applies to a host at the given time. Its cost does
	// not depend on the number of denials.
	Denied(hostFP, clientID string, at time.Time) (Denial, error)
	// DenialsNaming calls each for the denials, active or expired, that have exactly
	// this hostFP and clientID ("" for none), newest first.
	DenialsNaming(hostFP, clientID string, each func(Denial) bool) error
	// DenialCount returns the number of denials, active or expired.
	DenialCount() (int64, error)
	// DenyList returns the record of an applied deny list by its jti.
	DenyList(id string) (DenyList, error)
	// NewestDenyList returns the source's applied deny list with the highest iat.
	NewestDenyList(source string) (DenyList, error)
	// SenderList returns the list that target published.
	SenderList(target wire.PublicKey) (SenderList, error)
	// SenderListTime returns the IAT of that list without its record, which may have megabytes if a
	// version before 0.8.0 stored it.
	SenderListTime(target wire.PublicKey) (time.Time, error)
	// ListedBy returns the targets whose sender lists name sender.
	ListedBy(sender wire.PublicKey) ([]wire.PublicKey, error)
	// Accepts reports whether target published a sender list, and whether sender is on
	// it. It is cheaper than SenderList.
	Accepts(target, sender wire.PublicKey) (listed, named bool, err error)
	// SenderCount returns the number of keys on target's sender list, and whether
	// target published one. It takes constant time.
	SenderCount(target wire.PublicKey) (n int, listed bool, err error)
	// EncKey returns the host's v1 encryption key.
	EncKey(host wire.PublicKey) (EncKey, error)
	// EncAd returns the host's v2 encryption key advertisement.
	EncAd(host wire.PublicKey) (EncAd, error)

	// Dedup returns an item's dedup row. It tries the given keys first, then their
	// former keys, at least 16 rotations back.
	Dedup(sender wire.PublicKey, itemID string, target wire.PublicKey) (Dedup, error)
	// WasAcked reports whether the target acked the item that Dedup finds. It is false for an
	// unknown, queued, held or dropped item.
	WasAcked(DedupKey) (bool, error)
	// Head returns the last seq allocated for target, or 0.
	Head(target wire.PublicKey) (int64, error)
	// Acked returns the last seq that target acknowledged, or 0.
	Acked(target wire.PublicKey) (int64, error)
	// QueueUsage returns the usage of target's queue, including held items.
	QueueUsage(target wire.PublicKey) (Usage, error)
	// ShareUsage returns the part of QueueUsage that sender pushed.
	ShareUsage(target, sender wire.PublicKey) (Usage, error)
	// AccountUsage returns the total usage of an account's queues.
	AccountUsage(account string) (Usage, error)

	// Page calls each for up to limit of target's items after a seq, in order.
	Page(target wire.PublicKey, after int64, limit int, each func(Item) bool) error
	// Expired returns up to limit queued or held items, without Wire, that were
	// accepted at or after from and have expired by now.
	Expired(from, now time.Time, limit int) ([]Item, error)
	// CountExpired counts the items that Expired would return without a limit. Its cost
	// is proportional to the count.
	CountExpired(from, now time.Time) (int64, error)
	// Queue returns target's queue, which is empty if target never received mail.
	Queue(target wire.PublicKey) (Queue, error)
	// Queues calls each for the non-empty queues in the given order. after is nil to
	// start, or a value from an earlier call, which need not still exist.
	Queues(by QueueOrder, after *Queue, each func(Queue) bool) error
	// Shares calls each for the senders that have items in target's queue, ordered by
	// key.
	Shares(target, after wire.PublicKey, each func(sender wire.PublicKey, u Usage) bool) error
	// SharesOf calls each for the queues that have items from sender, ordered by key.
	SharesOf(sender, after wire.PublicKey, each func(target wire.PublicKey, u Usage) bool) error
	// Items calls each for the queued items of all targets after a cursor, without
	// Wire.
	Items(after ItemMark, each func(Item) bool) error
	// Item returns a queued item, without Wire.
	Item(target wire.PublicKey, seq int64) (Item, error)
	// HeldItem returns a held item, without Wire.
	HeldItem(target wire.PublicKey, seq int64) (HeldItem, error)
	// Quarantine calls each for the held items, without Wire, most recently held first
	// and then by target and seq. after is nil to start, or a value from an earlier
	// call.
	Quarantine(after *HeldItem, each func(HeldItem) bool) error
	// Enrolments calls each for all enrolments, including revoked ones, ordered by name
	// (ignoring case) and key. after is nil to start, or a value from an earlier call.
	Enrolments(after *Enrolment, each func(Enrolment) bool) error
	// ByFingerprint returns up to limit enrolments whose key has the fingerprint fp.
	ByFingerprint(fp string, limit int) ([]Enrolment, error)
	// Seen returns the host's stored last-seen time, or zero if it has none.
	Seen(host wire.PublicKey) (time.Time, error)
	// Denials calls each for the denials, active or expired, with an ID below before (0
	// for all), newest first. A non-empty hostFP selects that host's denials.
	Denials(hostFP string, before int64, each func(Denial) bool) error
	// SenderLists calls each for the published sender lists, without Record and Sig,
	// ordered by target.
	SenderLists(after wire.PublicKey, each func(SenderList) bool) error
	// Held calls each for every held item, ordered by target and seq.
	Held(each func(HeldItem) bool) error
	// Prunable returns up to limit dedup rows whose item was accepted before the given
	// time and is no longer queued.
	Prunable(before time.Time, limit int) ([]DedupKey, error)
	// RotatedFrom returns up to limit keys that preceded key in recorded rotations,
	// nearest first.
	RotatedFrom(key wire.PublicKey, limit int) ([]wire.PublicKey, error)
	// RotatedTo returns up to limit keys that succeeded key, nearest first.
	RotatedTo(key wire.PublicKey, limit int) ([]wire.PublicKey, error)

	// Log returns up to limit relay log entries with an ID below before (0 for all),
	// newest first. An empty op selects all kinds.
	Log(op string, before int64, limit int) ([]Op, error)

	// Runs returns up to limit runs with an ID below before (0 for all), newest first.
	// An empty job selects all jobs.
	Runs(job string, before int64, limit int) ([]Run, error)
	// LastRun returns the job's newest run with the given outcome. An empty outcome
	// selects the unfinished run.
	LastRun(job, outcome string) (Run, error)
	// Run returns a run by its ID.
	Run(id int64) (Run, error)
	// State returns the JSON value that SetState stored under name.
	State(name string) ([]byte, error)
	// StateNames returns up to limit such names that start with prefix and are greater than
	// after, in order. after must start with prefix.
	StateNames(prefix, after string, limit int) ([]string, error)
	// States is like StateNames, but includes the values.
	States(prefix, after string, limit int) ([]StateRow, error)

	// Alerts returns up to limit alerts, oldest first.
	Alerts(limit int) ([]Alert, error)
	// Delivery returns an alert delivery by its ID.
	Delivery(id string) (Delivery, error)
	// DueDeliveries returns up to limit of a channel's pending deliveries that are due
	// at the given time, ordered by due time and ID.
	DueDeliveries(channel string, at time.Time, limit int) ([]Delivery, error)
	// AskedDeliveries is like DueDeliveries, but returns only deliveries that the operator
	// requested, that have not been tried since, and whose due time is later than after.
	AskedDeliveries(channel string, after, at time.Time, limit int) ([]Delivery, error)
	// NextDelivery returns when the next pending delivery is due, or zero if none is
	// pending.
	NextDelivery() (time.Time, error)
	// LastDelivery returns a channel's newest delivery with a kind and subject.
	LastDelivery(channel, kind, subject string) (Delivery, error)
	// Deliveries calls each for the deliveries in a state ("" for all), newest first
	// and then by descending ID. after is nil to start, or a value from an earlier
	// call, which need not still be in that state.
	Deliveries(state string, after *Delivery, each func(Delivery) bool) error
	// WaitingDelivery returns the failed or needs-review delivery that ended first.
	WaitingDelivery() (Delivery, error)
	// DeliveryCounts returns the number of deliveries in each state. It takes constant
	// time.
	DeliveryCounts() (map[string]int64, error)

	AccountReader
	EvidenceReader
	ExpiryReader
	PolicyReader
	Prefetcher
	RollupReader
	RotationReader
	SearchReader
	SharedReader
	TraceReader

	// Backend returns the transaction of the shared tables, also through a wrapper. It is for the packages
	// below this one that run their own SQL.
	Backend() Reader
}

// Tx is a write transaction. Its [Reader] methods see its own writes.
type Tx interface {
	Reader

	// PutEnrolment adds or replaces a key's enrolment. If the account changes, the
	// queue's usage moves to the new account. It never clears RevokedAt. It returns
	// ErrNameTaken if another live host of the account has the name.
	PutEnrolment(Enrolment) error
	// Revoke ends an enrolment permanently and reports whether it was live.
	Revoke(key wire.PublicKey, at time.Time) (bool, error)
	// AddDenial stores a denial under a new ID. IDs are never reused.
	AddDenial(Denial) error
	// RemoveDenial removes a denial, or returns ErrNotFound.
	RemoveDenial(id int64) error
	// PruneDenials removes up to limit denials that expired before ended and were added
	// before added, earliest expiry first.
	PruneDenials(ended, added time.Time, limit int) (pruned int64, err error)
	// PutDenyList records an applied deny list, replacing any record with its ID.
	PutDenyList(DenyList) error
	// ForgetDenyLists removes the records that expired before the given time, except
	// the newest of each source.
	ForgetDenyLists(before time.Time) (forgotten int64, err error)
	// SetSeen stores a host's last-seen time, unless the stored time is later.
	SetSeen(host wire.PublicKey, at time.Time) error
	// PutSenderList adds or replaces a target's sender list.
	PutSenderList(SenderList) error
	// PutEncKey adds or replaces a host's v1 encryption key.
	PutEncKey(host wire.PublicKey, name string, k EncKey) error
	// PutEncAd adds or replaces a host's v2 encryption key advertisement.
	PutEncAd(host wire.PublicKey, ad EncAd) error

	// Room reports whether there is enough free disk space for new mail and hosts.
	Room() bool
	// Insert queues an item and returns its new seq. It adds a dedup row, and counts
	// the item against the queue, the sender's share and the target's account. It
	// returns ErrFull if the disk is too full for new mail. Expiry notices are exempt,
	// because each replaces a larger item.
	Insert(Item) (int64, error)
	// AckThrough removes target's queued items up to and including seq, and records the
	// ack. seq must not exceed Head. An older ack changes nothing.
	AckThrough(target wire.PublicKey, seq int64) (deleted int64, err error)
	// Drop removes an item and its usage. Item.Held says whether it is queued or held.
	// Its dedup row is kept.
	Drop(Item) error
	// Hold moves a queued item into quarantine. If there is too little disk space for
	// the move, it returns ErrFull and the item stays queued.
	Hold(target wire.PublicKey, seq int64, at time.Time, actor, reason string) error
	// Release moves a held item to the end of its queue under a new seq, and updates
	// its dedup row. Usage does not change. It returns ErrFull as Hold does.
	Release(target wire.PublicKey, seq int64) (newSeq int64, err error)
	// Forget removes those of the given dedup rows that Prunable would still return.
	Forget(rows []DedupKey, before time.Time) (pruned int64, err error)
	// ForgetAcked removes the item's dedup row if WasAcked is true, so that it can be inserted again.
	ForgetAcked(DedupKey) error
	// Rotate records a rotation and revokes r.Old. The name, account, queue and sender
	// list move to r.New, and Dedup finds the old key's rows under it. Rotate returns
	// the number of items moved. Its cost is at most proportional to the length of the
	// queue.
	Rotate(r Rotation) (moved int64, err error)

	// SetEpoch sets Info.Epoch.
	SetEpoch(epoch string) error
	// SetHeartbeat sets Info.Heartbeat.
	SetHeartbeat(at time.Time) error
	// AppendLog adds an entry to the relay log, which keeps the last LogKeep entries of
	// each op.
	AppendLog(at time.Time, op string, receipt []byte) error

	// StartRun records the start of a run and returns its ID. It returns ErrRunning if
	// the same holder has an unfinished run of the job. Another holder's unfinished
	// run is recorded as crashed, so on a shared store, check first that it has ended.
	StartRun(r Run) (int64, error)
	// FinishRun records the end of a run. It keeps the job's last keep runs and its
	// last successful run, and removes the others.
	FinishRun(r Run, keep int) error
	// SetState stores a JSON value under name. A nil value removes it.
	SetState(name string, value []byte) error

	// AddAlert stores an alert under a new ID. The alert and delivery methods work even
	// if Room is false, so that a full disk can be reported.
	AddAlert(Alert) error
	// DropAlerts removes alerts. It ignores unknown IDs.
	DropAlerts(ids []int64) error
	// PutDelivery adds a delivery or replaces the one with its ID. It returns an error
	// if the delivery's times do not match its state.
	PutDelivery(Delivery) error
	// PruneDeliveries removes up to limit deliveries that were delivered or discarded
	// before the given time, oldest first.
	PruneDeliveries(ended time.Time, limit int) (pruned int64, err error)

	AccountTx
	DamageTx
	EvidenceTx
	PolicyTx
	RollupTx
	RotationTx
	SharedTx
	TraceTx
}

// LogKeep is the number of entries of each kind that the relay log keeps. The limit is
// per kind so that frequent entries, such as sweeps, never displace rare ones.
const LogKeep = 1000
