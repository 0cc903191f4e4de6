package store

import "time"

// PolicyInvite is the kind of the policies that hold an Invite. The subject is the invite's ID.
const PolicyInvite = "invite"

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
}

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
	case i.Uses >= i.MaxUses:
		return InviteSpent
	case !now.Before(i.ExpiresAt):
		return InviteExpired
	}
	return InviteOpen
}
