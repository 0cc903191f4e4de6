package store

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Values of Enrolment.AuthorizedBy for the revoked keys of a purged account. If a backup
// has data for such a key, a restore sets AuthorizedPurging again and removes the items
// that the key sent.
const (
	AuthorizedPurging = "purging" // its data is being removed
	AuthorizedPurged  = "purged"  // only the key and its revocation are left
)

// Purged reports whether the key belongs to an account that is or was being purged.
func (e Enrolment) Purged() bool {
	if e.Live() {
		return false
	}
	return e.AuthorizedBy == AuthorizedPurging || e.AuthorizedBy == AuthorizedPurged
}

// KeepDepartures is how many of the latest hosts that left, or that a sweep forgot, are sure to keep
// their [state.PolicyForgotten] and [state.PolicyLeft].
const KeepDepartures = 10_000

// AccountReader finds the enrolments and queues of accounts.
type AccountReader interface {
	// NextAccount returns the first account greater than after that has an
	// enrolment, live or revoked, or ErrNotFound.
	NextAccount(after string) (string, error)
	// AccountEnrolments lists up to limit enrolments of an account, revoked ones
	// too, whose keys are greater than after, in the order of their keys.
	AccountEnrolments(account string, after wire.PublicKey, limit int) ([]Enrolment, error)
	// AccountHosts lists the live enrolments of an account by name.
	AccountHosts(account string) ([]Enrolment, error)
	// AccountQueues returns the non-empty queues of an account's live hosts. It reads only
	// those hosts' counters, and no items.
	AccountQueues(account string, relayKey wire.PublicKey) ([]AccountQueue, error)
	// PurgingAccount returns the account of some key that is AuthorizedPurging, or
	// ErrNotFound. It is "" for a key that a restore marked without knowing its account.
	PurgingAccount() (string, error)
	// PurgingKeys is like AccountEnrolments for the keys that are AuthorizedPurging.
	PurgingKeys(account string, after wire.PublicKey, limit int) ([]wire.PublicKey, error)
	// QueueItems lists up to limit queued and held items of a target after a seq,
	// in order and without Wire.
	QueueItems(target wire.PublicKey, after int64, limit int) ([]Item, error)
}

// AccountQueue is the queued and held mail of a live host.
type AccountQueue struct {
	Host  Enrolment
	Usage Usage
	// Unpaired is the part of Usage from keys of other accounts, and from keys other than the
	// relay's that have no enrolment. It is zero if the host has a sender list.
	Unpaired Usage
}

// AccountTx removes the stored data of hosts. Its methods work when the disk is
// too full for new mail.
type AccountTx interface {
	// RemoveEnrolment deletes a live enrolment with its encryption keys, sender list,
	// published rotations and last-seen time. Its queue, sequence numbers, dedup rows
	// and recorded rotations stay, as do the published rotations of a key with a PolicyLeft.
	// It returns ErrNotFound if the key is not live.
	RemoveEnrolment(key wire.PublicKey) error
	// PruneDeparted deletes what the store has kept of a host with a [state.PolicyLeft] and an empty queue.
	PruneDeparted(key wire.PublicKey) error
	// MarkPurging revokes a key, enrolled or not, and replaces its enrolment with one
	// that is AuthorizedPurging and names only the account.
	MarkPurging(key wire.PublicKey, account string, at time.Time) error
	// FinishPurge marks a key as AuthorizedPurged. It deletes the key's account,
	// rotation and sequence numbers, and everything that RemoveEnrolment deletes. The
	// key's queue must be empty.
	FinishPurge(key wire.PublicKey) error
}
