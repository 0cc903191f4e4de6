package admin

import (
	"context"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// AdmissionReader has the reads that concern approvals and invites.
type AdmissionReader interface {
	// JoinRequests lists the hosts that are not enrolled and are pending, approved or rejected,
	// or the enrolled hosts that are unreviewed.
	JoinRequests(ctx context.Context, f JoinFilter) (Page[relay.JoinRequest], error)
	// Invites lists invites, newest first.
	Invites(ctx context.Context, p Paging) (Page[relay.Invite], error)
}

// AdmissionWriter has the writes that concern approvals and invites.
type AdmissionWriter interface {
	// Approve approves all of the hosts or none.
	Approve(ctx context.Context, a ApprovalAction) (ApprovalResult, error)
	// Reject rejects all of the hosts or none. It requires a reason.
	Reject(ctx context.Context, a ApprovalAction) (ApprovalResult, error)
	// CreateInvite creates an invite and returns its token.
	CreateInvite(ctx context.Context, a CreateInviteAction) (InviteResult, error)
	// RevokeInvite prevents further uses of an invite. It requires a reason.
	RevokeInvite(ctx context.Context, a RevokeInviteAction) (InviteResult, error)
}

// JoinFilter selects join requests.
type JoinFilter struct {
	Paging
	State string `json:"state,omitempty"` // pending (the default), approved, rejected or unreviewed
	Text  string `json:"text,omitempty"`  // part of the name, fingerprint or address
}

// ApprovalAction approves or rejects up to relay.MaxItems hosts. Each is given by its
// key, by a fingerprint that the relay knows, or by the name of a pending host that no
// other pending, approved, enrolled or revoked host has or had.
type ApprovalAction struct {
	Action
	Hosts []string `json:"hosts"`
	// Names has the names that the operator saw. The approval of such a key covers only that
	// name. Without an entry, it covers the name in the pending list.
	Names  map[wire.PublicKey]string `json:"names,omitempty"`
	DryRun bool                      `json:"dry_run,omitempty"`
}

// ApprovalResult has one entry for each distinct host of an ApprovalAction.
type ApprovalResult struct {
	Hosts  []relay.Decision `json:"hosts"`
	DryRun bool             `json:"dry_run,omitempty"`
}

// CreateInviteAction creates an invite.
type CreateInviteAction struct {
	Action
	Uses      int   `json:"uses,omitempty"`         // 0 means 1
	ExpiresIn int64 `json:"expires_in_s,omitempty"` // seconds; 0 means 24 hours, or a year for jobs
	Jobs      bool  `json:"jobs,omitempty"`         // for any number of jobs, and no other host; excludes Uses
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

func (readOnly) Approve(context.Context, ApprovalAction) (ApprovalResult, error) {
	return ApprovalResult{}, refuseWrite("approve a host")
}

func (readOnly) Reject(context.Context, ApprovalAction) (ApprovalResult, error) {
	return ApprovalResult{}, refuseWrite("reject a host")
}

func (readOnly) CreateInvite(context.Context, CreateInviteAction) (InviteResult, error) {
	return InviteResult{}, refuseWrite("create an invite")
}

func (readOnly) RevokeInvite(context.Context, RevokeInviteAction) (InviteResult, error) {
	return InviteResult{}, refuseWrite("revoke an invite")
}
