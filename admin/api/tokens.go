package api

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
)

var (
	listTokens  = newRoute("Tokens", "/v1/tokens", admin.TokenLister.Tokens)
	createToken = newRoute("CreateToken", "/v1/tokens/create", admin.TokenWriter.CreateToken)
	revokeToken = newRoute("RevokeToken", "/v1/tokens/revoke", admin.TokenWriter.RevokeToken)
)

// Tokens implements admin.TokenLister.
func (c *Client) Tokens(ctx context.Context, p admin.Paging) (admin.Page[relay.AdminToken], error) {
	return invoke(ctx, c, listTokens, p)
}

// CreateToken implements admin.TokenWriter.
func (c *Client) CreateToken(ctx context.Context, a admin.CreateTokenAction) (admin.TokenResult, error) {
	return invoke(ctx, c, createToken, a)
}

// RevokeToken implements admin.TokenWriter.
func (c *Client) RevokeToken(ctx context.Context, a admin.RevokeTokenAction) (admin.TokenResult, error) {
	return invoke(ctx, c, revokeToken, a)
}
