package admin

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// defaultInviteLife is how long an invite lasts unless the operator chooses otherwise.
const defaultInviteLife = 24 * time.Hour

// CreateInviteAction creates an invite.
type CreateInviteAction struct {
	Action
	Uses      int   `json:"uses,omitempty"`         // 0 means 1
	ExpiresIn int64 `json:"expires_in_s,omitempty"` // seconds; 0 means 24 hours
	DryRun    bool  `json:"dry_run,omitempty"`
}

// RevokeInviteAction revokes an invite.
type RevokeInviteAction struct {
	Action
	ID     string `json:"id"`
	DryRun bool   `json:"dry_run,omitempty"`
}

// InviteResult is an invite after a change.
type InviteResult struct {
	Invite     relay.Invite `json:"invite"`
	Token      string       `json:"token,omitempty"`       // set only for a new invite; it cannot be retrieved later
	Link       string       `json:"link,omitempty"`        // the token with the relay's URL and key, if the relay has a public URL
	PreferLink bool         `json:"prefer_link,omitempty"` // Options.InviteLinks
	Changed    bool         `json:"changed"`
	DryRun     bool         `json:"dry_run,omitempty"`
}

const listInvites = "invites"

// Invites implements [API].
func (l *Local) Invites(ctx context.Context, paging Paging) (page Page[relay.Invite], err error) {
	newestFirst := func(a, b relay.Invite) int { return cmp.Or(b.CreatedAt.Compare(a.CreatedAt), cmp.Compare(a.ID, b.ID)) }
	return readList(ctx, l, paging, listInvites, func(snap *snapshot) rowSource[relay.Invite, relay.Invite] {
		return rowSource[relay.Invite, relay.Invite]{
			read: func(after cursor, each func(relay.Invite) bool) error {
				list, err := snap.relay.Invites(snap.Reader)
				slices.SortFunc(list, newestFirst)
				eachAfter(list, resumeAfter(after, relay.Invite{ID: after.Name, CreatedAt: after.timestamp()}), newestFirst, each)
				return err
			},
			render:   func(i relay.Invite) (relay.Invite, bool, error) { return i, true, nil },
			cursorOf: func(i relay.Invite) cursor { return cursor{List: listInvites, Name: i.ID, At: i.CreatedAt.UnixMilli()} },
		}
	})
}

// CreateInvite implements [API].
func (l *Local) CreateInvite(ctx context.Context, a CreateInviteAction) (InviteResult, error) {
	if err := a.validate(reasonOptional); err != nil {
		return InviteResult{}, err
	}
	move, err := store.View(ctx, l.store, relay.ReadMove)
	if err != nil {
		return InviteResult{}, err
	}
	url := l.o.PublicURL
	if move != nil {
		url = move.URL
	}
	life := clampedSeconds(a.ExpiresIn)
	invite, token, err := l.o.Relay.CreateInvite(ctx, cmp.Or(a.Uses, 1), cmp.Or(life, defaultInviteLife), a.toRelayAction(a.DryRun))
	if err != nil {
		return InviteResult{}, translateError(err)
	}
	result := InviteResult{Invite: invite, Token: token, PreferLink: l.o.InviteLinks, Changed: true, DryRun: a.DryRun}
	if secret, err := wire.ParseInvite(token); err == nil && url != "" {
		// The invite exists, so a URL that does not fit into a link must not hide its token.
		result.Link, _ = wire.Link{RelayURL: url, Fingerprint: l.o.Relay.Key().Fingerprint(), Invite: &secret}.Text()
	}
	return result, nil
}

// RevokeInvite implements [API].
func (l *Local) RevokeInvite(ctx context.Context, a RevokeInviteAction) (InviteResult, error) {
	if err := a.validate(reasonRequired); err != nil {
		return InviteResult{}, err
	}
	if err := checkText("id", a.ID); err != nil {
		return InviteResult{}, err
	}
	invite, changed, err := l.o.Relay.RevokeInvite(ctx, strings.ToLower(a.ID), a.toRelayAction(a.DryRun))
	if err != nil {
		return InviteResult{}, translateError(err)
	}
	return InviteResult{Invite: invite, Changed: changed, DryRun: a.DryRun}, nil
}
