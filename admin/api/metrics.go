package api

import (
	"bytes"
	"context"
	"net/http"
	"time"
)

const metricsPath = "/metrics"

func (h *handler) serveMetrics(w http.ResponseWriter, r *http.Request) {
	if h.metrics == nil {
		writeJSON(w, http.StatusNotFound, errorResponse{Error: "metrics are off: set MBX_METRICS to admin or open", Code: "NOT_FOUND"})
		return
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(h.timeouts.response))
	h.metrics.ServeHTTP(w, r)
}

// Metrics returns the relay's metrics in the Prometheus text format.
func (c *Client) Metrics(ctx context.Context) ([]byte, error) {
	var text bytes.Buffer
	err := c.copyResponse(ctx, http.MethodGet, metricsPath, nil, &text)
	return text.Bytes(), err
}
