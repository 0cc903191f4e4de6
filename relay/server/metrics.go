package server

import (
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"
)

// CompletedRequest describes a completed request, for metrics.
type CompletedRequest struct {
	// Method and Route name the endpoint. HEAD counts as GET, and both are OtherRoute for an
	// unknown endpoint, so the route table bounds the number of distinct values.
	Method, Route string
	Status        int
	Code          string        // the response's error code, if any
	Took          time.Duration // time until the response ended, excluding Waited
	Waited        time.Duration // time spent waiting in a long poll
	Gone          bool          // the client disconnected before the response
}

// OtherRoute is the Method and Route of a request that matches no endpoint.
const OtherRoute = "other"

// endpointName is the Method and Route of a CompletedRequest, and both as one label.
type endpointName struct{ method, route, label string }

// endpointNames maps a request's "METHOD path" to the name of its endpoint.
var endpointNames = func() map[string]endpointName {
	names := map[string]endpointName{}
	for _, pattern := range slices.AppendSeq([]string{"GET /metrics", "HEAD /metrics"}, maps.Keys(routes)) {
		method, route, _ := strings.Cut(pattern, " ")
		if method == http.MethodHead {
			method = http.MethodGet
		}
		names[pattern] = endpointName{method, route, method + " " + route}
	}
	return names
}()

func (c *call) endpoint() endpointName {
	name, ok := endpointNames[c.r.Method+" "+c.path]
	isDisabled := name.route == "/metrics" && c.metrics == nil
	if !ok || isDisabled {
		return endpointName{OtherRoute, OtherRoute, OtherRoute}
	}
	return name
}

// reportResponse calls Options.Answered, if it is set.
func (c *call) reportResponse(took time.Duration) {
	if c.onResponse != nil {
		name := c.endpoint()
		c.onResponse(CompletedRequest{Method: name.method, Route: name.route, Status: c.status, Code: c.code, Took: took - c.waited, Waited: c.waited, Gone: c.clientClosed})
	}
}

// handleMetrics passes the request to Options.Metrics.
func (c *call) handleMetrics() error {
	_ = c.rc.SetWriteDeadline(time.Now().Add(min(c.times.Write, c.times.Answer)))
	c.w.Header()["X-Request-Id"] = []string{c.id}
	if c.bodyUnread {
		c.w.Header()["Connection"] = connectionClose
	}
	c.metrics.ServeHTTP(&statusWriter{c.w, c}, c.r)
	return nil
}

// statusWriter records the status code that another handler writes.
type statusWriter struct {
	http.ResponseWriter
	c *call
}

func (w *statusWriter) WriteHeader(status int) {
	if w.c.status == 0 {
		w.c.status = status
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *statusWriter) Write(b []byte) (int, error) {
	if w.c.status == 0 {
		w.c.status = http.StatusOK
	}
	w.c.stopWork()
	w.c.conn.AwaitClient()
	return w.ResponseWriter.Write(b)
}
