package api

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
)

var (
	traceRoute = optionalRead("Trace", "/v1/trace", admin.Tracer.Trace)
	rejections = optionalRead("Rejections", "/v1/rejections", admin.RejectionLister.Rejections)

	traceRoutes = []endpoint{traceRoute, rejections}
)

// Trace implements admin.Tracer.
func (c *Client) Trace(ctx context.Context, q admin.TraceQuery) (admin.Trace, error) {
	return ask(ctx, c, traceRoute, q)
}

// Rejections implements admin.RejectionLister.
func (c *Client) Rejections(ctx context.Context, f admin.RejectionFilter) (admin.Page[admin.Rejection], error) {
	return ask(ctx, c, rejections, f)
}
