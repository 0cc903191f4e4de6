package api

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
)

var (
	quotas     = optionalRead("Quotas", "/v1/quotas", admin.QuotaLister.Quotas)
	setQuota   = optionalWrite("SetQuota", "/v1/quotas/set", func(a *admin.SetQuotaAction) *string { return &a.Actor }, admin.QuotaSetter.SetQuota)
	unsetQuota = optionalWrite("UnsetQuota", "/v1/quotas/unset", func(a *admin.QuotaAction) *string { return &a.Actor }, admin.QuotaSetter.UnsetQuota)
	stats      = optionalRead("Stats", "/v1/stats", admin.StatsReader.Stats)

	quotasRoutes = []endpoint{quotas, setQuota, unsetQuota, stats}
)

// Quotas implements admin.QuotaLister.
func (c *Client) Quotas(ctx context.Context, s relay.QuotaSubject) (admin.Quotas, error) {
	return ask(ctx, c, quotas, s)
}

// SetQuota implements admin.QuotaSetter.
func (c *Client) SetQuota(ctx context.Context, a admin.SetQuotaAction) (admin.QuotaResult, error) {
	return ask(ctx, c, setQuota, a)
}

// UnsetQuota implements admin.QuotaSetter.
func (c *Client) UnsetQuota(ctx context.Context, a admin.QuotaAction) (admin.QuotaResult, error) {
	return ask(ctx, c, unsetQuota, a)
}

// Stats implements admin.StatsReader.
func (c *Client) Stats(ctx context.Context, f admin.StatsFilter) (relay.StatsReport, error) {
	return ask(ctx, c, stats, f)
}
