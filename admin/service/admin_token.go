package service

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

const (
	defaultTokenLife = 90 * 24 * time.Hour
	maxTokenLife     = 10 * 365 * 24 * time.Hour
	listTokens       = "tokens"
)

func revocationScope(a admin.RevokeTokenAction) (relay.TokenScope, error) {
	switch {
	case a.Stolen && a.KeepDescendants:
		return 0, fmt.Errorf("%w: a stolen token's descendants cannot be kept", errkind.ErrBadRequest)
	case a.Stolen:
		return relay.AsStolen, nil
	case a.KeepDescendants:
		return relay.KeepDescendants, nil
	}
	return relay.WithDescendants, nil
}

// Tokens implements [admin.API].
func (l *Local) Tokens(ctx context.Context, paging admin.Paging) (admin.Page[relay.AdminToken], error) {
	type token = relay.AdminToken
	return l.readList(ctx, paging, listTokens, func(snap *snapshot) rowSource[token, token] {
		return rowSource[token, token]{
			read: func(after cursor, each func(token) bool) error {
				list, err := snap.relay.AdminTokens(snap.Reader)
				last := token{ID: after.Name, TokenGrant: relay.TokenGrant{CreatedAt: after.timestamp()}}
				eachAfter(list, after.resumeAfter(last), token.Compare, each)
				return err
			},
			render:   func(t token) (token, bool, error) { return t, true, nil },
			cursorOf: func(t token) cursor { return cursor{List: listTokens, Name: t.ID, At: t.CreatedAt.UnixMilli()} },
		}
	})
}

// CreateToken implements [admin.API].
func (l *Local) CreateToken(ctx context.Context, a admin.CreateTokenAction) (admin.TokenResult, error) {
	if err := a.Validate(reasonOptional); err != nil {
		return admin.TokenResult{}, err
	}
	inRange := a.ExpiresIn >= 0 && a.ExpiresIn <= int64(maxTokenLife/time.Second)
	contradicts := a.NeverExpires && a.ExpiresIn != 0
	if !inRange || contradicts {
		return admin.TokenResult{}, fmt.Errorf("%w: a token must expire either after 1 second to 10 years, or never", errkind.ErrBadRequest)
	}
	life := cmp.Or(time.Duration(a.ExpiresIn)*time.Second, defaultTokenLife)
	if a.NeverExpires {
		life = 0
	}
	secret := admin.NewToken()
	grant := relay.TokenGrant{Name: strings.ToLower(a.Name), ReadOnly: a.ReadOnly, Backups: a.Backups}
	t, err := l.o.Relay.GrantAdminToken(ctx, secret, grant, life, a.ForRelay(a.DryRun))
	if err != nil {
		return admin.TokenResult{}, translateError(err)
	}
	if a.DryRun {
		t.ID, secret = "", ""
	}
	return admin.TokenResult{AdminToken: t, Token: secret, Changed: true, DryRun: a.DryRun}, nil
}

// RevokeToken implements [admin.API].
func (l *Local) RevokeToken(ctx context.Context, a admin.RevokeTokenAction) (admin.TokenResult, error) {
	if err := a.Validate(reasonOptional); err != nil {
		return admin.TokenResult{}, err
	}
	scope, err := revocationScope(a)
	if err != nil {
		return admin.TokenResult{}, err
	}
	t, err := l.o.Relay.RevokeAdminToken(ctx, strings.ToLower(a.Name), scope, a.ForRelay(a.DryRun))
	if err != nil {
		return admin.TokenResult{}, translateError(err)
	}
	r := admin.TokenResult{AdminToken: t.AdminToken, Created: t.Created, Changed: t.Changed, DryRun: a.DryRun, Descendants: t.Descendants,
		Invites: t.OpenInvites, RevokedInvites: t.RevokedInvites, Namesakes: t.Namesakes, Predecessor: t.Predecessor, EndsCaller: t.EndsCaller, KeepsCaller: t.KeepsCaller}
	if a.Stolen {
		r.Invites = t.RevokedInvites
		if r.Stolen, err = l.describeTheft(ctx, t); err != nil {
			r.Incomplete = err.Error()
		}
	}
	return r, nil
}
