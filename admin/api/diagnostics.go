package api

import (
	"bytes"
	"context"
	"net/http"

	"github.com/agentmbx/agentmbx/admin"
)

var diagnostics = newRoute("Diagnostics", "/v1/diagnostics", admin.Diagnoser.Diagnostics)

// Diagnostics implements admin.Diagnoser.
func (c *Client) Diagnostics(ctx context.Context, a admin.Action) (admin.Diagnostics, error) {
	return invoke(ctx, c, diagnostics, a)
}

// Metrics returns the relay's metrics in the Prometheus text format.
func (c *Client) Metrics(ctx context.Context) ([]byte, error) {
	var text bytes.Buffer
	err := c.copyResponse(ctx, http.MethodGet, metricsPath, nil, &text)
	return text.Bytes(), err
}
