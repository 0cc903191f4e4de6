package api

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The routes that concern enrolled hosts.
var (
	enrolments  = readRoute("Enrolments", "/v1/enrolments", admin.APIReader.Enrolments)
	senderLists = readRoute("SenderLists", "/v1/sender-lists", admin.APIReader.SenderLists)
	setWatch    = writeRoute("SetWatch", "/v1/watch", admin.APIWriter.SetWatch)

	enrolment = readRoute("Enrolment", "/v1/enrolment", func(s admin.APIReader, ctx context.Context, q keyQuery) (admin.Enrolment, error) {
		return s.Enrolment(ctx, q.Key)
	})

	resolve = readRoute("Resolve", "/v1/resolve", func(s admin.APIReader, ctx context.Context, q textQuery) ([]admin.Enrolment, error) {
		return s.Resolve(ctx, q.Text)
	})

	senderList = readRoute("SenderList", "/v1/sender-list", func(s admin.APIReader, ctx context.Context, q keyQuery) (admin.SenderList, error) {
		return s.SenderList(ctx, q.Key)
	})
)

func (c *Client) Enrolments(ctx context.Context, f admin.EnrolmentFilter) (admin.Page[admin.Enrolment], error) {
	return c.invoke(ctx, enrolments, f)
}

func (c *Client) Enrolment(ctx context.Context, key wire.PublicKey) (admin.Enrolment, error) {
	return c.invoke(ctx, enrolment, keyQuery{key})
}

func (c *Client) Resolve(ctx context.Context, text string) ([]admin.Enrolment, error) {
	return c.invoke(ctx, resolve, textQuery{text})
}

func (c *Client) SenderLists(ctx context.Context, p admin.Paging) (admin.Page[admin.SenderList], error) {
	return c.invoke(ctx, senderLists, p)
}

func (c *Client) SenderList(ctx context.Context, key wire.PublicKey) (admin.SenderList, error) {
	return c.invoke(ctx, senderList, keyQuery{key})
}

func (c *Client) SetWatch(ctx context.Context, a admin.WatchAction) (admin.HostResult, error) {
	return c.invoke(ctx, setWatch, a)
}
