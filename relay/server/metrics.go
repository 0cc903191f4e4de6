package server

import (
	"net/http"
	"strings"
	"time"
)

// Answer describes a completed request, for metrics.
type Answer struct {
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

// endpointNames maps a request's "METHOD path" to the Method and Route of its Answer.
var endpointNames = func() map[string][2]string {
	names := map[string][2]string{"GET /metrics": {"GET", "/metrics"}, "HEAD /metrics": {"GET", "/metrics"}}
	for pattern := range routes {
		method, route, _ := strings.Cut(pattern, " ")
		if method == http.MethodHead {
			method = http.MethodGet
		}
		names[pattern] = [2]string{method, route}
	}
	return names
}()

// reportResponse calls Options.Answered, if it is set.
func (c *call) reportResponse(took time.Duration) {
	if c.onResponse == nil {
		return
	}
	name, ok := endpointNames[c.r.Method+" "+c.path]
	if !ok || c.metrics == nil && name[1] == "/metrics" {
		name = [2]string{OtherRoute, OtherRoute}
	}
	c.onResponse(Answer{Method: name[0], Route: name[1], Status: c.status, Code: c.code, Took: took - c.waited, Waited: c.waited, Gone: c.clientClosed})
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
	return w.ResponseWriter.Write(b)
}
