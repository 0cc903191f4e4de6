package api

import (
	"bytes"
	"context"
	"net/http"
)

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
