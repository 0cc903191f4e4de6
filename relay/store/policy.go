package store

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Policy is an operator's decision about a subject, such as the quota of a host.
// A restore keeps the newest change of each kind and subject. The relay's kinds are listed in
// relay/store/state.
type Policy struct {
	Kind      string
	Subject   string    // a host key in its text form, an account, or "" for the relay
	Value     []byte    // JSON; nil if the policy was removed
	ChangedAt time.Time // increases with each change, even if the clock does not
}

// PolicyReader reads the policies that have not been removed.
type PolicyReader interface {
	// Policy returns the policy with the given kind and subject, or ErrNotFound.
	Policy(kind, subject string) (Policy, error)
	// Policies calls each for the policies of a kind whose subject is greater
	// than after, in order, until each returns false.
	Policies(kind, after string, each func(Policy) bool) error
	// PoliciesOf returns the policies of a subject, ordered by kind.
	PoliciesOf(subject string) ([]Policy, error)
}

// PolicyTx changes policies.
type PolicyTx interface {
	// SetPolicy stores p, or removes the policy if p.Value is nil. It works when
	// the disk is too full for new mail.
	SetPolicy(p Policy) error
	// PruneWithheld removes the [state.PolicyWithheld] rows that last changed before the given time.
	PruneWithheld(before time.Time) error
}

// The values of "state" in the JSON of a [state.PolicyAdmission], which a restore reads.
const (
	AdmissionApproved = "approved"
	AdmissionRejected = "rejected"
)

// AuthorityOpen is the "name" in the JSON of a [state.PolicyAuthority] that lets any host enrol.
const AuthorityOpen = "host-key"

// Holds and discards are policies too, so that they apply to a store that was restored or
// rolled back, and to mail that is pushed to it again.
const (
	// WithheldPrefix precedes an item's ID in the subject of a [state.PolicyWithheld].
	WithheldPrefix = "item "
	// WithheldFor is the least time for which such a policy is kept.
	WithheldFor = 90 * 24 * time.Hour
	// ActorRestore is the actor of a hold that such a policy causes.
	ActorRestore = "restore"
)

// WithheldCopy is a copy of an item that an operator held or discarded. Either key may have
// been rotated since.
type WithheldCopy struct {
	Sender    wire.PublicKey `json:"sender"`
	Target    wire.PublicKey `json:"target"`
	Discarded bool           `json:"discarded,omitempty"`
	ItemID    string         `json:"item_id,omitempty"` // set only if the subject also names the target
}

// Reason returns the reason for holding the copy again.
func (c WithheldCopy) Reason() string {
	if c.Discarded {
		return "discarded before the store was restored"
	}
	return "held before the store was restored"
}

// Invite lets hosts enrol without the operator's approval. Its JSON is a stored format.
// It is declared here because a restore has to close invites.
type Invite struct {
	Hash      string    `json:"sha256"` // SHA-256 of the token
	MaxUses   int       `json:"max_uses"`
	Uses      int       `json:"uses"`
	CreatedAt time.Time `json:"created_at"`
	ExpiresAt time.Time `json:"expires_at"`
	Actor     string    `json:"actor"`
	Reason    string    `json:"reason,omitempty"`
	Ended     string    `json:"ended,omitempty"` // InviteRevoked, InviteClosed or ""

	// Jobs means that it admits any number of jobs, and no other host. MaxUses is then 0, so that
	// version 0.12.0 takes it for spent.
	Jobs bool `json:"jobs,omitzero"`
}

// IsReusable reports whether the invite was made for more than one use.
func (i Invite) IsReusable() bool { return i.Jobs || i.MaxUses > 1 }

// States of an invite.
const (
	InviteOpen    = "open"
	InviteSpent   = "spent"
	InviteExpired = "expired"
	InviteRevoked = "revoked" // cancelled by the operator
	InviteClosed  = "closed"  // by a restore, because the use count may be out of date
)

// State returns the invite's state at the given time.
func (i Invite) State(now time.Time) string {
	switch {
	case i.Ended != "":
		return i.Ended
	case !i.Jobs && i.Uses >= i.MaxUses:
		return InviteSpent
	case !now.Before(i.ExpiresAt):
		return InviteExpired
	}
	return InviteOpen
}

// TokenRevocation is the value of a [state.PolicyTokenRevoked]. Its JSON is a stored format.
type TokenRevocation struct {
	Actor string    `json:"actor"`
	At    time.Time `json:"at"`
}
