package api

import (
	"context"
	"errors"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// The routes that concern revocations and the deny list.
var (
	denials      = readRoute("Denials", "/v1/denials", admin.APIReader.Denials)
	revoke       = writeRoute("Revoke", "/v1/revoke", admin.APIWriter.Revoke)
	revokeStolen = writeRoute("RevokeStolen", "/v1/revoke-stolen", admin.APIWriter.RevokeStolen)
	forget       = writeRoute("Forget", "/v1/forget", admin.APIWriter.Forget)
	block        = writeRoute("Block", "/v1/block", admin.APIWriter.Block)
	deny         = writeRoute("Deny", "/v1/deny", admin.APIWriter.Deny)
	unblock      = writeRoute("Unblock", "/v1/unblock", admin.APIWriter.Unblock)
)

func (c *Client) Denials(ctx context.Context, f admin.DenialFilter) (admin.Page[admin.Denial], error) {
	return c.invoke(ctx, denials, f)
}

func (c *Client) Revoke(ctx context.Context, a admin.HostAction) (admin.HostResult, error) {
	return c.invoke(ctx, revoke, a)
}

func (c *Client) RevokeStolen(ctx context.Context, a admin.HostAction) (admin.StolenResult, error) {
	return c.invoke(ctx, revokeStolen, a)
}

func (c *Client) Forget(ctx context.Context, a admin.ForgetAction) (admin.HostsResult, error) {
	return c.invoke(ctx, forget, a)
}

func (c *Client) Block(ctx context.Context, a admin.BlockAction) (admin.HostResult, error) {
	return c.invoke(ctx, block, a)
}

func (c *Client) Deny(ctx context.Context, a admin.DenyAction) (admin.DenyResult, error) {
	return c.invoke(ctx, deny, a)
}

func (c *Client) Unblock(ctx context.Context, a admin.UnblockAction) (admin.Denial, error) {
	return c.invoke(ctx, unblock, a)
}

// The routes that concern accounts.
var (
	accounts       = readRoute("Accounts", "/v1/accounts", admin.APIReader.Accounts)
	blockAccount   = writeRoute("BlockAccount", "/v1/accounts/block", admin.APIWriter.BlockAccount)
	unblockAccount = writeRoute("UnblockAccount", "/v1/accounts/unblock", admin.APIWriter.UnblockAccount)
	purgeAccount   = writeRoute("PurgeAccount", "/v1/accounts/purge", admin.APIWriter.PurgeAccount)

	account = readRoute("Account", "/v1/account", func(s admin.APIReader, ctx context.Context, q accountQuery) (admin.Account, error) {
		return s.Account(ctx, q.Account)
	})
)

func (c *Client) Accounts(ctx context.Context, f admin.AccountFilter) (admin.Page[admin.Account], error) {
	return c.invoke(ctx, accounts, f)
}

func (c *Client) Account(ctx context.Context, name string) (admin.Account, error) {
	return c.invoke(ctx, account, accountQuery{name})
}

func (c *Client) BlockAccount(ctx context.Context, a admin.AccountAction) (admin.AccountResult, error) {
	return c.invoke(ctx, blockAccount, a)
}

func (c *Client) UnblockAccount(ctx context.Context, a admin.AccountAction) (admin.AccountResult, error) {
	return c.invoke(ctx, unblockAccount, a)
}

func (c *Client) PurgeAccount(ctx context.Context, a admin.AccountAction) (admin.AccountResult, error) {
	return c.invoke(ctx, purgeAccount, a)
}

// The routes that concern admin tokens.
var (
	listTokens  = readRoute("Tokens", "/v1/tokens", admin.APIReader.Tokens)
	createToken = writeRoute("CreateToken", "/v1/tokens/create", admin.APIWriter.CreateToken).withSecret()
	revokeToken = writeRoute("RevokeToken", "/v1/tokens/revoke", admin.APIWriter.RevokeToken).withSecret()
)

func (c *Client) Tokens(ctx context.Context, p admin.Paging) (admin.Page[relay.AdminToken], error) {
	return c.invoke(ctx, listTokens, p)
}

func (c *Client) CreateToken(ctx context.Context, a admin.CreateTokenAction) (admin.TokenResult, error) {
	return c.invoke(ctx, createToken, a)
}

// RevokeToken omits KeepDescendants for a relay that refuses the field, but does what it asks anyway.
func (c *Client) RevokeToken(ctx context.Context, a admin.RevokeTokenAction) (admin.TokenResult, error) {
	r, err := c.invoke(ctx, revokeToken, a)
	isRenewal := a.KeepDescendants && !a.Stolen
	if isRenewal && errors.Is(err, errkind.ErrBadRequest) && c.alwaysKeepsDescendants(ctx) {
		a.KeepDescendants = false
		return c.invoke(ctx, revokeToken, a)
	}
	return r, err
}
