package api

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
)

var (
	joinRequests = optionalRead("JoinRequests", "/v1/enrolments/pending", admin.ApprovalReader.JoinRequests)
	invites      = optionalRead("Invites", "/v1/invites", admin.ApprovalReader.Invites)

	approve = optionalWrite("Approve", "/v1/enrolments/approve",
		func(a *admin.ApprovalAction) *string { return &a.Actor }, admin.ApprovalWriter.Approve)
	reject = optionalWrite("Reject", "/v1/enrolments/reject",
		func(a *admin.ApprovalAction) *string { return &a.Actor }, admin.ApprovalWriter.Reject)
	createInvite = optionalWrite("CreateInvite", "/v1/invites/create",
		func(a *admin.CreateInviteAction) *string { return &a.Actor }, admin.ApprovalWriter.CreateInvite)
	revokeInvite = optionalWrite("RevokeInvite", "/v1/invites/revoke",
		func(a *admin.RevokeInviteAction) *string { return &a.Actor }, admin.ApprovalWriter.RevokeInvite)
)

var approvalRoutes = []endpoint{joinRequests, invites, approve, reject, createInvite, revokeInvite}

// JoinRequests implements admin.ApprovalReader.
func (c *Client) JoinRequests(ctx context.Context, f admin.JoinFilter) (admin.Page[relay.JoinRequest], error) {
	return ask(ctx, c, joinRequests, f)
}

// Invites implements admin.ApprovalReader.
func (c *Client) Invites(ctx context.Context, p admin.Paging) (admin.Page[relay.Invite], error) {
	return ask(ctx, c, invites, p)
}

// Approve implements admin.ApprovalWriter.
func (c *Client) Approve(ctx context.Context, a admin.ApprovalAction) (admin.ApprovalResult, error) {
	return ask(ctx, c, approve, a)
}

// Reject implements admin.ApprovalWriter.
func (c *Client) Reject(ctx context.Context, a admin.ApprovalAction) (admin.ApprovalResult, error) {
	return ask(ctx, c, reject, a)
}

// CreateInvite implements admin.ApprovalWriter.
func (c *Client) CreateInvite(ctx context.Context, a admin.CreateInviteAction) (admin.InviteResult, error) {
	return ask(ctx, c, createInvite, a)
}

// RevokeInvite implements admin.ApprovalWriter.
func (c *Client) RevokeInvite(ctx context.Context, a admin.RevokeInviteAction) (admin.InviteResult, error) {
	return ask(ctx, c, revokeInvite, a)
}
