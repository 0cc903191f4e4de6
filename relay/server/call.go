package server

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"log/slog"
	"net/http"
	"runtime/debug"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay"
)

// call holds the state of one request.
type call struct {
	*Server
	*memoryBudget
	w   http.ResponseWriter
	r   *http.Request
	ctx context.Context
	rc  *http.ResponseController

	id     string
	target string // path and query, as sent, without the path prefix
	path   string // target without the query
	query  string // target after the "?"

	caller        relay.Caller // valid if authenticated is true
	authenticated bool

	body       []byte // set by readBody
	buf        *bodyBuffer
	bodyUnread bool // the request has a body that was not read to its end

	status       int           // 0 until the response header is written
	code         string        // the response's error code, if any
	waited       time.Duration // time spent waiting in a long poll
	truncated    bool          // the response was only partly sent
	clientClosed bool          // the client disconnected, so log only at debug level
	outage       bool          // the database was unavailable; see logOutage
}

// serveHTTP runs a request's handler. Even if the handler panics, it sends one response,
// logs the request once and releases the body's memory.
func (s *Server) serveHTTP(w http.ResponseWriter, r *http.Request) {
	c := &call{Server: s, memoryBudget: s.currentBudget(), w: w, r: r, ctx: r.Context(), rc: http.NewResponseController(w), id: s.ids.next()}
	c.target = requestTarget(r, s.prefix)
	c.path, c.query, _ = strings.Cut(c.target, "?")
	c.bodyUnread = r.Body != nil && r.Body != http.NoBody && r.ContentLength != 0
	start := s.now()
	defer func() {
		if p := recover(); p != nil {
			c.abandonBody()
			c.handlePanic(p)
		}
		c.releaseBody()
		took := s.now().Sub(start)
		c.reportResponse(took)
		c.logRequest(took)
		if c.truncated {
			panic(http.ErrAbortHandler) // a partial response must not appear complete
		}
	}()
	if err := c.findHandler()(c); err != nil {
		c.sendFailure(err)
	}
	if c.bodyUnread {
		c.releaseBody()
		drainBody(c.rc, r.Body, s.times.Drain)
	}
}

// handlePanic logs a panic and sends a 500 response, or marks the response as truncated if
// it has already begun.
func (c *call) handlePanic(p any) {
	c.log.Error("request panicked", "id", c.id, "method", c.r.Method, "path", c.logPath(), "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
	if c.status != 0 {
		c.truncated = true
		return
	}
	c.sendError(http.StatusInternalServerError, "INTERNAL", "", "internal error, request "+c.id, nil)
}

// logRequest logs the request. It never logs the query, body, signature or full key.
func (c *call) logRequest(took time.Duration) {
	level := slog.LevelDebug
	if c.status >= 500 && !c.clientClosed && !c.outage {
		level = slog.LevelInfo
	}
	if !c.log.Enabled(c.ctx, level) {
		return
	}
	attrs := []slog.Attr{
		slog.String("id", c.id), slog.String("method", c.r.Method), slog.String("path", c.logPath()),
		slog.Int("status", c.status), slog.Duration("took", took),
	}
	if c.authenticated {
		attrs = append(attrs, slog.String("key", c.caller.Key.Fingerprint()))
	}
	c.log.LogAttrs(c.ctx, level, "request", attrs...)
}

// outageLogEvery is the least time between two log lines about an unavailable database.
const outageLogEvery = 30 * time.Second

// logOutage logs a sample of the requests that fail while the database is unavailable.
func (c *call) logOutage(err error) {
	c.outage = true
	failed, now, last := c.outages.failed.Add(1), c.now(), c.outages.loggedAt.Load()
	if now.Sub(time.UnixMilli(last)).Abs() >= outageLogEvery && c.outages.loggedAt.CompareAndSwap(last, now.UnixMilli()) {
		c.outages.failed.Add(-failed)
		c.log.Warn("requests are failing with 503", "requests", failed, "err", err)
	}
}

// outageLog is the state of logOutage.
type outageLog struct {
	failed   atomic.Int64 // requests since the last line
	loggedAt atomic.Int64 // Unix milliseconds
}

// logPath returns the path truncated for logging, because any client can send a long one.
func (c *call) logPath() string { return c.path[:min(len(c.path), 200)] }

// requestIDs generates request IDs from a counter and a prefix that identifies the process.
type requestIDs struct {
	process string
	last    *atomic.Uint64
}

func newRequestIDs() requestIDs {
	var b [4]byte
	rand.Read(b[:])
	return requestIDs{hex.EncodeToString(b[:]) + "-", new(atomic.Uint64)}
}

func (r requestIDs) next() string { return r.process + strconv.FormatUint(r.last.Add(1), 10) }
