package revocation

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Version is the version of a Record's format.
const Version = 1

// Record lists the hosts that a store refuses, and its policies: what a restore must
// preserve when the store itself is lost. It contains no mail. Its JSON is a stored
// format, and equal state encodes to equal bytes.
type Record struct {
	V            int       `json:"v"` // Version
	StoreCreated time.Time `json:"store_created"`
	// FormerKeys are the fingerprints of the relay keys that rekeys replaced.
	FormerKeys []string             `json:"former_keys,omitempty"`
	Revoked    []Enrolment          `json:"revoked,omitempty"` // including keys that were rotated
	Rotations  []Rotation           `json:"rotations,omitempty"`
	Published  []PublishedLink      `json:"published_rotations,omitempty"`
	Denials    []Denial             `json:"denials,omitempty"`
	LastDenial int64                `json:"last_denial"` // the highest id ever assigned
	Lifted     []store.LiftedDenial `json:"lifted_denials,omitempty"`
	DenyLists  []DenyList           `json:"deny_lists,omitempty"`
	Policies   []Policy             `json:"policies,omitempty"` // including removed ones
}

// Enrolment is a revoked store.Enrolment in a Record.
type Enrolment struct {
	Key          wire.PublicKey `json:"host_pubkey"`
	Name         string         `json:"host_name"`
	OwnerFP      string         `json:"owner_fp,omitempty"`
	Account      string         `json:"account,omitempty"`
	Org          string         `json:"org,omitempty"`
	AuthorizedBy string         `json:"authorized_by"`
	ClientID     string         `json:"client_id,omitempty"`
	EnrolledAt   time.Time      `json:"enrolled_at"`
	RevokedAt    time.Time      `json:"revoked_at"`
	SessionEnds  time.Time      `json:"session_ends,omitzero"`
}

func (e Enrolment) purged() bool { return store.Enrolment(e).Purged() }

// Rotation is a store.Rotation in a Record.
type Rotation struct {
	Old    wire.PublicKey `json:"old_pubkey"`
	New    wire.PublicKey `json:"new_pubkey"`
	Name   string         `json:"host_name"`
	Record []byte         `json:"record"`
	At     time.Time      `json:"at"`
}

// PublishedLink is a rotation that a host published for a key the store did not know.
type PublishedLink struct {
	Rotation
	Publisher wire.PublicKey `json:"publisher"`
	// OldEnrolled is set if the old key has enrolled since, so the link does not retire it.
	OldEnrolled bool `json:"old_enrolled,omitempty"`
}

// Denial is a store.Denial in a Record.
type Denial struct {
	ID       int64     `json:"id"`
	HostFP   string    `json:"host_fp,omitempty"`
	ClientID string    `json:"client_id,omitempty"`
	Reason   string    `json:"reason"`
	Source   string    `json:"source"`
	AddedAt  time.Time `json:"added_at"`
	Until    time.Time `json:"until,omitzero"`
}

func (d Denial) digest() string { return tables.DenialDigest(store.Denial(d)) }

// DenyList is a store.DenyList in a Record.
type DenyList struct {
	ID      string    `json:"jti"`
	Source  string    `json:"source"`
	IAT     time.Time `json:"iat"`
	Expires time.Time `json:"expires"`
}

// Policy is a store.Policy in a Record.
type Policy struct {
	Kind      string    `json:"kind"`
	Subject   string    `json:"subject"`
	Value     string    `json:"value,omitempty"` // JSON; empty if the policy was removed
	ChangedAt time.Time `json:"changed_at"`
}
