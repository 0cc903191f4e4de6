package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// AccessReader has the reads that concern revocations and the deny list.
type AccessReader interface {
	// Denials lists the deny list.
	Denials(ctx context.Context, f DenialFilter) (Page[Denial], error)
}

// AccessWriter has the writes that concern revocations and the deny list.
type AccessWriter interface {
	// Revoke revokes a host permanently, under all its keys. It requires a reason.
	Revoke(ctx context.Context, a HostAction) (HostResult, error)
	// RevokeStolen is like Revoke, and in the same transaction holds the queued mail that the
	// host has sent, and revokes the open invites that it used. It also applies to a host that is already revoked.
	RevokeStolen(ctx context.Context, a HostAction) (StolenResult, error)
	// Forget removes up to relay.MaxForget enrolments without banning their keys. It
	// requires a reason.
	Forget(ctx context.Context, a ForgetAction) (HostsResult, error)
	// Block denies a host key, which need not be enrolled. It requires a reason.
	Block(ctx context.Context, a BlockAction) (HostResult, error)
	// Deny denies hosts by fingerprint, client ID or both. It requires a reason.
	Deny(ctx context.Context, a DenyAction) (DenyResult, error)
	// Unblock removes a denial and returns it.
	Unblock(ctx context.Context, a UnblockAction) (Denial, error)
}

// StolenResult is the result of revoking a stolen host.
type StolenResult struct {
	HostResult
	Held  int    `json:"held"`  // items that this call held
	Peers []Host `json:"peers"` // live hosts that still trust it, as far as the relay knows

	// RevokedInvites are the invites that admitted the host and were open. The thief may have their tokens.
	RevokedInvites []relay.Invite `json:"revoked_invites,omitempty"`
	// Invites are such invites that are still open. Only a relay before 0.13.0 leaves any.
	Invites []relay.Invite `json:"invites"`
}

// CredentialAdvice says what a revocation of the host leaves to do at its accounts issuer. It
// returns "" for a host without a credential. The client ID and the account are untrusted text.
func (e Enrolment) CredentialAdvice() string {
	if e.ClientID == "" {
		return ""
	}
	return fmt.Sprintf("also revoke its credential at the accounts issuer (account %s, client ID %s): the relay cannot do that",
		e.Account, e.ClientID)
}

// Denial is an entry of the deny list. It denies the hosts that match both HostFP and
// ClientID.
type Denial struct {
	ID       int64     `json:"id"`
	HostFP   string    `json:"host_fp,omitempty"`
	ClientID string    `json:"client_id,omitempty"`
	Reason   string    `json:"reason"`
	Source   string    `json:"source"`
	AddedAt  time.Time `json:"added_at"`
	Until    time.Time `json:"until,omitzero"` // zero means until it is removed
	InForce  bool      `json:"in_force"`
}

// DenialFilter selects denials, newest first.
type DenialFilter struct {
	Paging
	HostFP   string `json:"host_fp,omitempty"`
	ClientID string `json:"client_id,omitempty"` // exact match
	All      bool   `json:"all,omitempty"`       // include expired denials
}

// BlockAction blocks a host.
type BlockAction struct {
	HostAction
	Until time.Time `json:"until,omitzero"` // zero means until it is unblocked
}

// DenyAction denies the hosts that match both HostFP and ClientID. One of them may be
// empty, which matches any.
type DenyAction struct {
	Action
	HostFP   string    `json:"host_fp,omitempty"`
	ClientID string    `json:"client_id,omitempty"`
	Until    time.Time `json:"until,omitzero"` // zero means until it is removed
	DryRun   bool      `json:"dry_run,omitempty"`
}

// DenyResult is the result of a [DenyAction].
type DenyResult struct {
	Denial  Denial `json:"denial"`  // after the action
	Changed bool   `json:"changed"` // false if the denial already existed
	DryRun  bool   `json:"dry_run,omitempty"`
}

// UnblockAction removes the denial with the given ID. HostFP and AddedAt are optional;
// if set, they must match too, or the action fails with [errkind.ErrNotFound].
type UnblockAction struct {
	Action
	ID      int64     `json:"id"`
	HostFP  string    `json:"host_fp,omitempty"`
	AddedAt time.Time `json:"added_at,omitzero"`
	DryRun  bool      `json:"dry_run,omitempty"`
}

// ForgetAction removes enrolments.
type ForgetAction struct {
	Action
	Keys []wire.PublicKey `json:"keys"`
	// NotSeenSince, if set, skips the hosts that were seen or enrolled since then.
	NotSeenSince time.Time `json:"not_seen_since,omitzero"`
	DryRun       bool      `json:"dry_run,omitempty"`
}

// HostsResult has one outcome for each host of an action.
type HostsResult struct {
	Outcomes []relay.HostOutcome `json:"outcomes"`
	Done     int                 `json:"done"`
	Failed   int                 `json:"failed"`
	DryRun   bool                `json:"dry_run,omitempty"`
}

// Add appends and counts outcomes.
func (r *HostsResult) Add(outcomes ...relay.HostOutcome) {
	for _, o := range outcomes {
		r.Outcomes = append(r.Outcomes, o)
		if o.Done {
			r.Done++
		} else {
			r.Failed++
		}
	}
}

func (readOnly) Revoke(context.Context, HostAction) (HostResult, error) {
	return HostResult{}, refuseWrite("revoke a host")
}

func (readOnly) RevokeStolen(context.Context, HostAction) (StolenResult, error) {
	return StolenResult{}, refuseWrite("revoke a host")
}

func (readOnly) Forget(context.Context, ForgetAction) (HostsResult, error) {
	return HostsResult{}, refuseWrite("forget a host")
}

func (readOnly) Block(context.Context, BlockAction) (HostResult, error) {
	return HostResult{}, refuseWrite("block a host")
}

func (readOnly) Deny(context.Context, DenyAction) (DenyResult, error) {
	return DenyResult{}, refuseWrite("add a denial")
}

func (readOnly) Unblock(context.Context, UnblockAction) (Denial, error) {
	return Denial{}, refuseWrite("unblock a host")
}
