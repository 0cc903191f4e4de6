package api

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
)

// The routes that concern queues and their items.
var (
	queues = readRoute("Queues", "/v1/queues", admin.APIReader.Queues)
	shares = readRoute("Shares", "/v1/shares", admin.APIReader.Shares)
	items  = readRoute("Items", "/v1/items", admin.APIReader.Items)
	item   = readRoute("Item", "/v1/item", admin.APIReader.Item)
)

func (c *Client) Queues(ctx context.Context, f admin.QueueFilter) (admin.Page[admin.Queue], error) {
	return c.invoke(ctx, queues, f)
}

func (c *Client) Shares(ctx context.Context, f admin.ShareFilter) (admin.Page[admin.Share], error) {
	return c.invoke(ctx, shares, f)
}

func (c *Client) Items(ctx context.Context, f admin.ItemFilter) (admin.Page[admin.Item], error) {
	return c.invoke(ctx, items, f)
}

func (c *Client) Item(ctx context.Context, ref relay.ItemRef) (admin.Item, error) {
	return c.invoke(ctx, item, ref)
}

// The routes that concern held and refused mail.
var (
	quarantine      = readRoute("Quarantine", "/v1/quarantine", admin.APIReader.Quarantine)
	hold            = writeRoute("Hold", "/v1/hold", admin.APIWriter.Hold).withBodyLimit(maxItemsBody)
	release         = writeRoute("Release", "/v1/release", admin.APIWriter.Release).withBodyLimit(maxItemsBody)
	discard         = writeRoute("Discard", "/v1/discard", admin.APIWriter.Discard).withBodyLimit(maxItemsBody)
	dismiss         = writeRoute("Dismiss", "/v1/dismiss", admin.APIWriter.Dismiss)
	changeMailBatch = writeRoute("ChangeMailBatch", "/v1/sender-mail", admin.APIWriter.ChangeMailBatch)
)

func (c *Client) Quarantine(ctx context.Context, f admin.QuarantineFilter) (admin.Page[admin.Quarantined], error) {
	return c.invoke(ctx, quarantine, f)
}

func (c *Client) Hold(ctx context.Context, a admin.ItemAction) (admin.ItemResult, error) {
	return c.invoke(ctx, hold, a)
}

func (c *Client) Release(ctx context.Context, a admin.ItemAction) (admin.ItemResult, error) {
	return c.invoke(ctx, release, a)
}

func (c *Client) Discard(ctx context.Context, a admin.ItemAction) (admin.ItemResult, error) {
	return c.invoke(ctx, discard, a)
}

func (c *Client) Dismiss(ctx context.Context, a admin.DismissAction) (admin.DismissResult, error) {
	return c.invoke(ctx, dismiss, a)
}

func (c *Client) ChangeMailBatch(ctx context.Context, a admin.MailBatchAction) (relay.MailBatch, error) {
	return c.invoke(ctx, changeMailBatch, a)
}

// The routes that concern what happened to messages.
var (
	messages   = readRoute("Messages", "/v1/messages", admin.APIReader.Messages)
	traceRoute = readRoute("Trace", "/v1/trace", admin.APIReader.Trace)
	rejections = readRoute("Rejections", "/v1/rejections", admin.APIReader.Rejections)
)

func (c *Client) Messages(ctx context.Context, f admin.MessageFilter) (admin.Page[admin.TracedItem], error) {
	return c.invoke(ctx, messages, f)
}

func (c *Client) Trace(ctx context.Context, q admin.TraceQuery) (admin.Trace, error) {
	return c.invoke(ctx, traceRoute, q)
}

func (c *Client) Rejections(ctx context.Context, f admin.RejectionFilter) (admin.Page[admin.Rejection], error) {
	return c.invoke(ctx, rejections, f)
}

// The routes that concern quotas.
var (
	quotas     = readRoute("Quotas", "/v1/quotas", admin.APIReader.Quotas)
	setQuota   = writeRoute("SetQuota", "/v1/quotas/set", admin.APIWriter.SetQuota)
	unsetQuota = writeRoute("UnsetQuota", "/v1/quotas/unset", admin.APIWriter.UnsetQuota)
)

func (c *Client) Quotas(ctx context.Context, s relay.QuotaSubject) (admin.Quotas, error) {
	return c.invoke(ctx, quotas, s)
}

func (c *Client) SetQuota(ctx context.Context, a admin.SetQuotaAction) (admin.QuotaResult, error) {
	return c.invoke(ctx, setQuota, a)
}

func (c *Client) UnsetQuota(ctx context.Context, a admin.QuotaAction) (admin.QuotaResult, error) {
	return c.invoke(ctx, unsetQuota, a)
}
