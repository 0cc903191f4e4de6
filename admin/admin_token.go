package admin

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay"
)

const (
	// TokenPrefix starts every token that NewToken returns.
	TokenPrefix = "mbxa_"

	defaultTokenLife = 90 * 24 * time.Hour
	maxTokenLife     = 10 * 365 * 24 * time.Hour
	listTokens       = "tokens"
)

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

// RevokeTokenAction revokes a named admin token.
type RevokeTokenAction struct {
	Action
	Name string `json:"name"` // or the ID of one token
	// Stolen also revokes the token's descendants and their open invites, and lists what they have done.
	Stolen bool `json:"stolen,omitempty"`
	DryRun bool `json:"dry_run,omitempty"`
}

// TokenResult is a named admin token after a change.
type TokenResult struct {
	relay.AdminToken
	Token string `json:"token,omitempty"` // set only for a new token; it cannot be retrieved later
	// Created names the active tokens that were created with a revoked one. They keep working.
	Created []string `json:"created_tokens,omitempty"`
	Changed bool     `json:"changed"`
	DryRun  bool     `json:"dry_run,omitempty"`

	// The other fields describe a revocation, as those of [relay.RevokedToken] do.
	Descendants []relay.TokenDescendant `json:"descendants,omitempty"`
	Invites     []relay.Invite          `json:"invites,omitempty"`
	Namesakes   []relay.AdminToken      `json:"namesakes,omitempty"`
	EndsCaller  bool                    `json:"ends_caller,omitempty"`
	// Stolen is set if the action was for a stolen token.
	Stolen *TokenTheft `json:"stolen,omitempty"`
	// Incomplete says why a list may be incomplete. The revocation is in effect anyway.
	Incomplete string `json:"incomplete,omitempty"`
}

// Tokens implements TokenLister.
func (l *Local) Tokens(ctx context.Context, paging Paging) (Page[relay.AdminToken], error) {
	type token = relay.AdminToken
	return readList(ctx, l, paging, listTokens, func(snap *snapshot) rowSource[token, token] {
		return rowSource[token, token]{
			read: func(after cursor, each func(token) bool) error {
				list, err := snap.relay.AdminTokens(snap.Reader)
				last := token{ID: after.Name, TokenGrant: relay.TokenGrant{CreatedAt: after.timestamp()}}
				eachAfter(list, resumeAfter(after, last), token.Compare, each)
				return err
			},
			render:   func(t token) (token, bool, error) { return t, true, nil },
			cursorOf: func(t token) cursor { return cursor{List: listTokens, Name: t.ID, At: t.CreatedAt.UnixMilli()} },
		}
	})
}

// CreateToken implements TokenWriter.
func (l *Local) CreateToken(ctx context.Context, a CreateTokenAction) (TokenResult, error) {
	if err := a.validate(reasonOptional); err != nil {
		return TokenResult{}, err
	}
	inRange := a.ExpiresIn >= 0 && a.ExpiresIn <= int64(maxTokenLife/time.Second)
	contradicts := a.NeverExpires && a.ExpiresIn != 0
	if !inRange || contradicts {
		return TokenResult{}, fmt.Errorf("%w: a token must expire either after 1 second to 10 years, or never", ErrBadRequest)
	}
	life := cmp.Or(time.Duration(a.ExpiresIn)*time.Second, defaultTokenLife)
	if a.NeverExpires {
		life = 0
	}
	secret := NewToken()
	grant := relay.TokenGrant{Name: strings.ToLower(a.Name), ReadOnly: a.ReadOnly, Backups: a.Backups}
	t, err := l.o.Relay.GrantAdminToken(ctx, secret, grant, life, a.toRelayAction(a.DryRun))
	if err != nil {
		return TokenResult{}, translateError(err)
	}
	if a.DryRun {
		t.ID, secret = "", ""
	}
	return TokenResult{AdminToken: t, Token: secret, Changed: true, DryRun: a.DryRun}, nil
}

// RevokeToken implements TokenWriter.
func (l *Local) RevokeToken(ctx context.Context, a RevokeTokenAction) (TokenResult, error) {
	if err := a.validate(reasonOptional); err != nil {
		return TokenResult{}, err
	}
	t, err := l.o.Relay.RevokeTokenAccess(ctx, strings.ToLower(a.Name), a.Stolen, a.toRelayAction(a.DryRun))
	if err != nil {
		return TokenResult{}, translateError(err)
	}
	r := TokenResult{AdminToken: t.AdminToken, Created: t.Created, Changed: t.Changed, DryRun: a.DryRun,
		Descendants: t.Descendants, Invites: t.Invites, Namesakes: t.Namesakes, EndsCaller: t.EndsCaller}
	listErr := t.InvitesErr
	if a.Stolen {
		r.Stolen, listErr = l.describeTheft(ctx, t)
	}
	if listErr != nil {
		r.Incomplete = listErr.Error()
	}
	return r, nil
}
