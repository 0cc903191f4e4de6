package api

import (
	"bytes"
	"context"
	"net/http"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
)

// The routes that concern the relay's state.
var (
	status      = readRoute("Status", "/v1/status", withoutArgs(admin.APIReader.Status))
	overview    = readRoute("Overview", "/v1/overview", withoutArgs(admin.APIReader.Overview))
	stats       = readRoute("Stats", "/v1/stats", admin.APIReader.Stats)
	replicas    = readRoute("Replicas", "/v1/replicas", withoutArgs(admin.APIReader.Replicas))
	diagnostics = writeRoute("Diagnostics", "/v1/diagnostics", admin.APIWriter.Diagnostics).withSecret()
)

func (c *Client) Status(ctx context.Context) (admin.Status, error) {
	return c.invoke(ctx, status, noArgs{})
}

func (c *Client) Overview(ctx context.Context) (admin.Overview, error) {
	return c.invoke(ctx, overview, noArgs{})
}

func (c *Client) Stats(ctx context.Context, f admin.StatsFilter) (relay.StatsReport, error) {
	return c.invoke(ctx, stats, f)
}

func (c *Client) Replicas(ctx context.Context) ([]admin.Replica, error) {
	return c.invoke(ctx, replicas, noArgs{})
}

func (c *Client) Diagnostics(ctx context.Context, a admin.Action) (admin.Diagnostics, error) {
	return c.invoke(ctx, diagnostics, a)
}

// The routes that concern conditions.
var (
	conditions  = readRoute("Conditions", "/v1/conditions", withoutArgs(admin.APIReader.Conditions))
	acknowledge = writeRoute("Acknowledge", "/v1/conditions/acknowledge", admin.APIWriter.Acknowledge)
)

func (c *Client) Conditions(ctx context.Context) ([]admin.Condition, error) {
	return c.invoke(ctx, conditions, noArgs{})
}

func (c *Client) Acknowledge(ctx context.Context, a admin.AcknowledgeAction) (admin.AcknowledgeResult, error) {
	return c.invoke(ctx, acknowledge, a)
}

// The routes that concern the relay log.
var log = readRoute("Log", "/v1/log", admin.APIReader.Log)

func (c *Client) Log(ctx context.Context, f admin.LogFilter) ([]admin.LogEntry, error) {
	return c.invoke(ctx, log, f)
}

const metricsPath = "/metrics"

func (h *handler) serveMetrics(w http.ResponseWriter, r *http.Request) {
	if h.metrics == nil {
		writeJSON(w, http.StatusNotFound, errorResponse{Error: "metrics are off: set MBX_METRICS to admin or open", Code: "NOT_FOUND"})
		return
	}
	h.setResponseDeadline(w)
	h.metrics.ServeHTTP(w, r)
}

// Metrics returns the relay's metrics in the Prometheus text format.
func (c *Client) Metrics(ctx context.Context) ([]byte, error) {
	var text bytes.Buffer
	err := c.copyResponse(ctx, http.MethodGet, metricsPath, nil, &text)
	return text.Bytes(), err
}
