package admin

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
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
	Invite  relay.Invite `json:"invite"`
	Token   string       `json:"token,omitempty"` // of a new invite; it cannot be retrieved later
	Changed bool         `json:"changed"`
	DryRun  bool         `json:"dry_run,omitempty"`
}

const listInvites = "invites"

// Invites implements ApprovalReader.
func (l *Local) Invites(ctx context.Context, paging Paging) (page Page[relay.Invite], err error) {
	at, err := paging.open(listInvites)
	if err != nil {
		return page, err
	}
	var after *relay.Invite
	if at != nil {
		after = &relay.Invite{ID: at.Name, CreatedAt: time.UnixMilli(at.At)}
	}
	var list []relay.Invite
	if err := l.store.View(ctx, func(v store.Reader) (err error) { list, err = l.o.Relay.Invites(v); return err }); err != nil {
		return page, err
	}
	newestFirst := func(a, b relay.Invite) int { return cmp.Or(b.CreatedAt.Compare(a.CreatedAt), cmp.Compare(a.ID, b.ID)) }
	slices.SortFunc(list, newestFirst)
	p := newPager[relay.Invite](ctx, paging)
	err = fill(p, after, rows[relay.Invite, relay.Invite]{
		read: func(after *relay.Invite, each func(relay.Invite) bool) error {
			eachAfter(list, after, newestFirst, each)
			return nil
		},
		show: func(i relay.Invite) (relay.Invite, bool, error) { return i, true, nil },
		mark: func(i relay.Invite) cursor { return cursor{List: listInvites, Name: i.ID, At: i.CreatedAt.UnixMilli()} },
	})
	return p.page, err
}

// CreateInvite implements ApprovalWriter.
func (l *Local) CreateInvite(ctx context.Context, a CreateInviteAction) (InviteResult, error) {
	if err := a.check(); err != nil {
		return InviteResult{}, err
	}
	life := clampedSeconds(a.ExpiresIn)
	invite, token, err := l.o.Relay.CreateInvite(ctx, cmp.Or(a.Uses, 1), cmp.Or(life, defaultInviteLife), a.forRelay(a.DryRun))
	if err != nil {
		return InviteResult{}, actionError(err)
	}
	return InviteResult{invite, token, true, a.DryRun}, nil
}

// RevokeInvite implements ApprovalWriter.
func (l *Local) RevokeInvite(ctx context.Context, a RevokeInviteAction) (InviteResult, error) {
	if err := cmp.Or(a.checkWhy(), checkText("id", a.ID)); err != nil {
		return InviteResult{}, err
	}
	invite, changed, err := l.o.Relay.RevokeInvite(ctx, strings.ToLower(a.ID), a.forRelay(a.DryRun))
	if err != nil {
		return InviteResult{}, actionError(err)
	}
	return InviteResult{Invite: invite, Changed: changed, DryRun: a.DryRun}, nil
}
