package api

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
)

type accountQuery struct {
	Account string `json:"account"`
}

func accountActor(a *admin.AccountAction) *string { return &a.Actor }

var (
	accounts = optionalRead("Accounts", "/v1/accounts", admin.AccountReader.Accounts)
	account  = optionalRead("Account", "/v1/account", func(s admin.AccountReader, ctx context.Context, q accountQuery) (admin.Account, error) {
		return s.Account(ctx, q.Account)
	})
	blockAccount   = optionalWrite("BlockAccount", "/v1/accounts/block", accountActor, admin.AccountWriter.BlockAccount)
	unblockAccount = optionalWrite("UnblockAccount", "/v1/accounts/unblock", accountActor, admin.AccountWriter.UnblockAccount)
	purgeAccount   = optionalWrite("PurgeAccount", "/v1/accounts/purge", accountActor, admin.AccountWriter.PurgeAccount)
	forget         = optionalWrite("Forget", "/v1/forget", func(a *admin.ForgetAction) *string { return &a.Actor }, admin.Forgetter.Forget)
)

var accountsRoutes = []endpoint{accounts, account, blockAccount, unblockAccount, purgeAccount, forget}

// Accounts implements admin.AccountReader.
func (c *Client) Accounts(ctx context.Context, f admin.AccountFilter) (admin.Page[admin.Account], error) {
	return ask(ctx, c, accounts, f)
}

// Account implements admin.AccountReader.
func (c *Client) Account(ctx context.Context, name string) (admin.Account, error) {
	return ask(ctx, c, account, accountQuery{name})
}

// BlockAccount implements admin.AccountWriter.
func (c *Client) BlockAccount(ctx context.Context, a admin.AccountAction) (admin.AccountResult, error) {
	return ask(ctx, c, blockAccount, a)
}

// UnblockAccount implements admin.AccountWriter.
func (c *Client) UnblockAccount(ctx context.Context, a admin.AccountAction) (admin.AccountResult, error) {
	return ask(ctx, c, unblockAccount, a)
}

// PurgeAccount implements admin.AccountWriter.
func (c *Client) PurgeAccount(ctx context.Context, a admin.AccountAction) (admin.AccountResult, error) {
	return ask(ctx, c, purgeAccount, a)
}

// Forget implements admin.Forgetter.
func (c *Client) Forget(ctx context.Context, a admin.ForgetAction) (admin.HostsResult, error) {
	return ask(ctx, c, forget, a)
}
