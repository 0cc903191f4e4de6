package api

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
)

// The routes that concern approvals and invites.
var (
	joinRequests = readRoute("JoinRequests", "/v1/enrolments/pending", admin.APIReader.JoinRequests)
	invites      = readRoute("Invites", "/v1/invites", admin.APIReader.Invites)
	approve      = writeRoute("Approve", "/v1/enrolments/approve", admin.APIWriter.Approve).withBodyLimit(maxItemsBody)
	reject       = writeRoute("Reject", "/v1/enrolments/reject", admin.APIWriter.Reject)
	createInvite = writeRoute("CreateInvite", "/v1/invites/create", admin.APIWriter.CreateInvite).withSecret()
	revokeInvite = writeRoute("RevokeInvite", "/v1/invites/revoke", admin.APIWriter.RevokeInvite).withSecret()
)

func (c *Client) JoinRequests(ctx context.Context, f admin.JoinFilter) (admin.Page[relay.JoinRequest], error) {
	return c.invoke(ctx, joinRequests, f)
}

func (c *Client) Invites(ctx context.Context, p admin.Paging) (admin.Page[relay.Invite], error) {
	return c.invoke(ctx, invites, p)
}

func (c *Client) Approve(ctx context.Context, a admin.ApprovalAction) (admin.ApprovalResult, error) {
	return c.invoke(ctx, approve, a)
}

func (c *Client) Reject(ctx context.Context, a admin.ApprovalAction) (admin.ApprovalResult, error) {
	return c.invoke(ctx, reject, a)
}

func (c *Client) CreateInvite(ctx context.Context, a admin.CreateInviteAction) (admin.InviteResult, error) {
	return c.invoke(ctx, createInvite, a)
}

func (c *Client) RevokeInvite(ctx context.Context, a admin.RevokeInviteAction) (admin.InviteResult, error) {
	return c.invoke(ctx, revokeInvite, a)
}
