package wire

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"strings"
)

// InvitePrefix starts every invite token.
const InvitePrefix = "mbxi_"

// ReasonProofMissing is the reason of a 403 DENIED for a host that has sent no account token.
const ReasonProofMissing = "PROOF_MISSING"

// Reasons of a 403 DENIED from a relay that requires approval.
const (
	ReasonPending   = "APPROVAL_PENDING"  // the key is in the pending list
	ReasonRejected  = "APPROVAL_REJECTED" // the operator rejected the key
	ReasonBadInvite = "INVITE_INVALID"    // the invite does not work; the key is in the pending list
)

// ErrBadInvite is returned for text that is not an invite token.
var ErrBadInvite = errors.New("not an invite token: expected " + InvitePrefix + " and 48 hex digits")

// Invite is the secret that lets a host enrol without the operator's approval.
// Only Token reveals it; printing an Invite shows its ID.
type Invite struct{ secret *[24]byte }

// NewInvite returns a random invite.
func NewInvite() Invite {
	i := Invite{new([24]byte)}
	rand.Read(i.secret[:]) // never fails
	return i
}

// ParseInvite parses the result of Token. Its error never quotes the token.
func ParseInvite(token string) (Invite, error) {
	i := Invite{new([24]byte)}
	digits, ok := strings.CutPrefix(token, InvitePrefix)
	if !ok || len(digits) != 2*len(i.secret) {
		return Invite{}, ErrBadInvite
	}
	if _, err := hex.Decode(i.secret[:], []byte(digits)); err != nil {
		return Invite{}, ErrBadInvite
	}
	return i, nil
}

// Token returns the text to give to a host.
func (i Invite) Token() string { return InvitePrefix + hex.EncodeToString(i.secret[:]) }

// Hash returns the SHA-256 of the token in hex, which is all that a relay stores.
func (i Invite) Hash() string { return HashHex([]byte(i.Token())) }

// ID returns the invite's public name.
func (i Invite) ID() string { return i.Hash()[:inviteIDLength] }

const inviteIDLength = 12

// ValidInviteID reports whether text has the form of an invite's ID.
func ValidInviteID(text string) bool {
	return len(text) == inviteIDLength && strings.Trim(text, "0123456789abcdef") == ""
}

// String returns the ID.
func (i Invite) String() string { return i.ID() }

// InviteProof is the proof member of an enrolment request that presents an invite.
type InviteProof struct {
	Token string `json:"invite"`

	// NoWait means that the key will not wait for approval, so a refusal removes it from the
	// pending list instead of adding it. It needs no Token. A 0.12.0 relay ignores it.
	NoWait bool `json:"no_wait,omitempty"`

	// Deadline is when the enrolment of a job ends, in Unix milliseconds. A job on an open relay has no Token.
	Deadline int64 `json:"deadline_ms,omitzero"`
}
