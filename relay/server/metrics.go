package server

import (
	"net/http"
	"strings"
	"time"
)

// Answer is how a request went.
type Answer struct {
	// Method and Route are those of the endpoint, whatever was asked of it: a HEAD
	// counts as a GET, and a request for anything else has OtherRoute as both. So
	// there are as many of them as the table of routes has.
	Method, Route string
	Status        int
	Code          string        // of a refusal that has one
	Took          time.Duration // to the end of the answer, without Waited
	Waited        time.Duration // in a long poll
	Gone          bool          // the client went away before it was answered
}

// OtherRoute is the route and the method of a request that is for no endpoint.
const OtherRoute = "other"

// endpointNames are the methods and routes of the endpoints, by what is asked.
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

// reportResponse tells of the request.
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

// handleMetrics has the handler of the metrics answer.
func (c *call) handleMetrics() error {
	_ = c.rc.SetWriteDeadline(time.Now().Add(min(c.times.Write, c.times.Answer)))
	c.w.Header()["X-Request-Id"] = []string{c.id}
	if c.bodyUnread {
		c.w.Header()["Connection"] = connectionClose
	}
	c.metrics.ServeHTTP(&statusWriter{c.w, c}, c.r)
	return nil
}

// statusWriter notes the status of an answer that another handler writes.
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
