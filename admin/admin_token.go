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

func (a RevokeTokenAction) scope() (relay.TokenScope, error) {
	switch {
	case a.Stolen && a.KeepDescendants:
		return 0, fmt.Errorf("%w: a stolen token's descendants cannot be kept", ErrBadRequest)
	case a.Stolen:
		return relay.AsStolen, nil
	case a.KeepDescendants:
		return relay.KeepDescendants, nil
	}
	return relay.WithDescendants, nil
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

// Tokens implements [API].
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

// CreateToken implements [API].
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

// RevokeToken implements [API].
func (l *Local) RevokeToken(ctx context.Context, a RevokeTokenAction) (TokenResult, error) {
	if err := a.validate(reasonOptional); err != nil {
		return TokenResult{}, err
	}
	scope, err := a.scope()
	if err != nil {
		return TokenResult{}, err
	}
	t, err := l.o.Relay.RevokeAdminToken(ctx, strings.ToLower(a.Name), scope, a.toRelayAction(a.DryRun))
	if err != nil {
		return TokenResult{}, translateError(err)
	}
	r := TokenResult{AdminToken: t.AdminToken, Created: t.Created, Changed: t.Changed, DryRun: a.DryRun, Descendants: t.Descendants,
		Invites: t.OpenInvites, RevokedInvites: t.RevokedInvites, Namesakes: t.Namesakes, Predecessor: t.Predecessor, EndsCaller: t.EndsCaller, KeepsCaller: t.KeepsCaller}
	if a.Stolen {
		r.Invites = t.RevokedInvites
		if r.Stolen, err = l.describeTheft(ctx, t); err != nil {
			r.Incomplete = err.Error()
		}
	}
	return r, nil
}
