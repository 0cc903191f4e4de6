package admin

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"time"

	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay"
)

// TokenReader has the reads that concern admin tokens.
type TokenReader interface {
	// Tokens lists the named tokens, newest first.
	Tokens(ctx context.Context, p Paging) (Page[relay.AdminToken], error)
}

// TokenWriter has the writes that concern admin tokens.
type TokenWriter interface {
	// CreateToken creates a named admin token.
	CreateToken(ctx context.Context, a CreateTokenAction) (TokenResult, error)
	// RevokeToken revokes a named admin token. It requires no reason.
	RevokeToken(ctx context.Context, a RevokeTokenAction) (TokenResult, error)
}

// TokenPrefix starts every token that NewToken returns. It distinguishes a token from its hash, which
// is also hexadecimal, and makes a leaked token easy to spot.
const TokenPrefix = "mbxa_"

// NewToken returns a random bearer token.
func NewToken() string {
	secret := make([]byte, 32)
	_, _ = rand.Read(secret) // never fails
	return TokenPrefix + hex.EncodeToString(secret)
}

// CreateTokenAction creates a named admin token.
type CreateTokenAction struct {
	Action
	Name         string `json:"name"` // letter case is ignored
	ReadOnly     bool   `json:"read_only,omitempty"`
	Backups      bool   `json:"backups,omitempty"`      // implies ReadOnly; see [WithBackupAccess]
	ExpiresIn    int64  `json:"expires_in_s,omitempty"` // seconds; 0 means 90 days
	NeverExpires bool   `json:"never_expires,omitempty"`
	DryRun       bool   `json:"dry_run,omitempty"`
}

// RevokeTokenAction revokes a named admin token, its descendants and their open invites. If the caller's
// own token is a descendant, it stays, with what it created.
type RevokeTokenAction struct {
	Action
	Name string `json:"name"` // or the ID of one token
	// Stolen makes no exception for the caller's token, and lists what the tokens have done.
	Stolen bool `json:"stolen,omitempty"`
	// KeepDescendants revokes only the token itself. It is for a renewal, and excludes Stolen.
	KeepDescendants bool `json:"keep_descendants,omitempty"`
	DryRun          bool `json:"dry_run,omitempty"`
}

// TokenResult is a named admin token after a change.
type TokenResult struct {
	relay.AdminToken
	Token string `json:"token,omitempty"` // set only for a new token; it cannot be retrieved later
	// Created names the active tokens that were created with a revoked one, and that stay active.
	Created []string `json:"created_tokens,omitempty"`
	Changed bool     `json:"changed"`
	DryRun  bool     `json:"dry_run,omitempty"`

	// The other fields describe a revocation, as those of [relay.RevokedToken] do.
	Descendants []relay.TokenDescendant `json:"descendants,omitempty"`
	// Invites are those that stay open or, if Stolen is set, the same as RevokedInvites. The CLI of 0.12.0
	// reports them in that way, whatever their state.
	Invites        []relay.Invite     `json:"invites,omitempty"`
	RevokedInvites []relay.Invite     `json:"revoked_invites,omitempty"`
	Namesakes      []relay.AdminToken `json:"namesakes,omitempty"`
	Predecessor    *relay.AdminToken  `json:"predecessor,omitempty"`
	EndsCaller     bool               `json:"ends_caller,omitempty"`
	KeepsCaller    bool               `json:"keeps_caller,omitempty"`
	// Stolen is set if the action was for a stolen token.
	Stolen *TokenTheft `json:"stolen,omitempty"`
	// Incomplete says why a list may be incomplete. The revocation is in effect anyway.
	Incomplete string `json:"incomplete,omitempty"`
}

// TokenTheft lists what a stolen token and its descendants have done, which their revocation does not undo.
type TokenTheft struct {
	// Hosts are those that they have approved or invited, and that still have access.
	Hosts []relay.JoinRequest `json:"hosts"`
	// Changes are their entries in the relay log, newest first. It omits those that create tokens and
	// invites, and the drills and verifications of the relay's own backups. It has every download.
	Changes []TokenChange `json:"changes"`
	// Omitted counts the older entries of each kind that Changes leaves out.
	Omitted map[string]int `json:"omitted,omitempty"`

	// LogGaps are the periods in the token's life for which Changes may be incomplete.
	LogGaps []restore.LogGap `json:"log_gaps,omitempty"`
	// Unattributed are the blocks and revocations of those periods, newest first. The token may have made any of them.
	Unattributed []UnloggedChange `json:"unattributed,omitempty"`
	// UnattributedOmitted counts the older ones of each kind that Unattributed leaves out.
	UnattributedOmitted map[string]int `json:"unattributed_omitted,omitempty"`
}

// TokenChange summarises an entry of the relay log. Actor and Summary are untrusted text.
type TokenChange struct {
	ID      int64     `json:"id"`
	At      time.Time `json:"at"`
	Op      string    `json:"op"`
	Actor   string    `json:"actor"`
	Summary string    `json:"summary"`
}

// Values of UnloggedChange.Op.
const (
	UnloggedBlock        = "block" // any denial that an operator has added
	UnloggedAccountBlock = "block-account"
	UnloggedRevocation   = "revoke"
)

// UnloggedChange is a block or a revocation that has outlasted its entry in the relay log. Its
// strings other than Op and Fingerprint are untrusted text.
type UnloggedChange struct {
	At          time.Time `json:"at"`
	Op          string    `json:"op"`
	Name        string    `json:"name,omitempty"` // of the host, if the store knows it
	Fingerprint string    `json:"fingerprint,omitempty"`
	ClientID    string    `json:"client_id,omitempty"`
	Account     string    `json:"account,omitempty"`
	Reason      string    `json:"reason,omitempty"` // only the log has that of a revocation
}

func (readOnly) CreateToken(context.Context, CreateTokenAction) (TokenResult, error) {
	return TokenResult{}, refuseWrite("create a token")
}

func (readOnly) RevokeToken(context.Context, RevokeTokenAction) (TokenResult, error) {
	return TokenResult{}, refuseWrite("revoke a token")
}
