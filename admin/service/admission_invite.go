package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// defaultInviteLife is how long an invite lasts unless the operator chooses otherwise.
const defaultInviteLife = 24 * time.Hour

const listInvites = "invites"

// Invites implements [admin.API].
func (l *Local) Invites(ctx context.Context, paging admin.Paging) (page admin.Page[relay.Invite], err error) {
	newestFirst := func(a, b relay.Invite) int { return cmp.Or(b.CreatedAt.Compare(a.CreatedAt), cmp.Compare(a.ID, b.ID)) }
	return l.readList(ctx, paging, listInvites, func(snap *snapshot) rowSource[relay.Invite, relay.Invite] {
		return rowSource[relay.Invite, relay.Invite]{
			read: func(after cursor, each func(relay.Invite) bool) error {
				list, err := snap.relay.Invites(snap.Reader)
				slices.SortFunc(list, newestFirst)
				eachAfter(list, after.resumeAfter(relay.Invite{ID: after.Name, CreatedAt: after.timestamp()}), newestFirst, each)
				return err
			},
			render:   func(i relay.Invite) (relay.Invite, bool, error) { return i, true, nil },
			cursorOf: func(i relay.Invite) cursor { return cursor{List: listInvites, Name: i.ID, At: i.CreatedAt.UnixMilli()} },
		}
	})
}

// CreateInvite implements [admin.API].
func (l *Local) CreateInvite(ctx context.Context, a admin.CreateInviteAction) (admin.InviteResult, error) {
	if err := a.Validate(reasonOptional); err != nil {
		return admin.InviteResult{}, err
	}
	move, err := store.View(ctx, l.o.Store, relay.ReadMove)
	if err != nil {
		return admin.InviteResult{}, err
	}
	url := l.o.PublicURL
	if move != nil {
		url = move.URL
	}
	invite, token, err := l.createInvite(ctx, a)
	if err != nil {
		return admin.InviteResult{}, translateError(err)
	}
	result := admin.InviteResult{Invite: invite, Token: token, PreferLink: l.o.InviteLinks, Changed: true, DryRun: a.DryRun}
	if secret, err := wire.ParseInvite(token); err == nil && url != "" {
		// The invite exists, so a URL that does not fit into a link must not hide its token.
		result.Link, _ = wire.Link{RelayURL: url, Fingerprint: l.o.Relay.Key().Fingerprint(), Invite: &secret}.Text()
	}
	return result, nil
}

func (l *Local) createInvite(ctx context.Context, a admin.CreateInviteAction) (_ relay.Invite, token string, _ error) {
	life, act := clampedSeconds(a.ExpiresIn), a.ForRelay(a.DryRun)
	switch {
	case !a.Jobs:
		return l.o.Relay.CreateInvite(ctx, cmp.Or(a.Uses, 1), cmp.Or(life, defaultInviteLife), act)
	case a.Uses != 0:
		return relay.Invite{}, "", fmt.Errorf("%w: an invite for jobs counts no uses", relay.ErrBadAction)
	}
	return l.o.Relay.CreateJobInvite(ctx, cmp.Or(life, relay.MaxInviteLife), act)
}

// RevokeInvite implements [admin.API].
func (l *Local) RevokeInvite(ctx context.Context, a admin.RevokeInviteAction) (admin.InviteResult, error) {
	if err := a.Validate(reasonRequired); err != nil {
		return admin.InviteResult{}, err
	}
	if err := checkText("id", a.ID); err != nil {
		return admin.InviteResult{}, err
	}
	invite, changed, err := l.o.Relay.RevokeInvite(ctx, strings.ToLower(a.ID), a.ForRelay(a.DryRun))
	if err != nil {
		return admin.InviteResult{}, translateError(err)
	}
	return admin.InviteResult{Invite: invite, Changed: changed, DryRun: a.DryRun}, nil
}
