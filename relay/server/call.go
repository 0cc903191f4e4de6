package server

import (
	"container/list"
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
	"github.com/agentmbx/agentmbx/relay/server/internal/budget"
	"github.com/agentmbx/agentmbx/relay/server/internal/connlimit"
)

// call holds the state of one request.
type call struct {
	*Server
	*memoryBudget
	w    http.ResponseWriter
	r    *http.Request
	ctx  context.Context
	rc   *http.ResponseController
	conn *connlimit.Conn // nil without Front.LimitConnections

	id     string
	began  time.Time
	target string // path and query, as sent, without the path prefix
	path   string // target without the query
	query  string // target after the "?"

	caller        relay.Caller // valid if authenticated is true
	authenticated bool

	body       []byte // set by readBody
	bodyUnread bool   // the request has a body that was not read to its end

	bodyClaim, workClaim, responseClaim budget.Claim
	hasPageSlot                         bool

	working *list.Element // see startWork

	shed         bool          // it was refused because of an overload
	streaming    bool          // it is a streamed poll whose response has begun
	parked       bool          // a later call continues the request
	status       int           // 0 until the response header is written
	code         string        // the response's error code, if any
	waited       time.Duration // time spent waiting in a long poll
	truncated    bool          // the response was only partly sent
	clientClosed bool          // the client disconnected, so log only at debug level
	failure      error         // why the relay failed to serve the request, if it did
}

// ServeHTTP runs a request's handler. Even if the handler panics, it sends one response,
// logs the request once and releases its memory. Unlike [Server.Serve], it does not limit
// request headers or idle connections.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c := &call{Server: s, memoryBudget: s.currentBudget(), w: w, r: r, ctx: r.Context(), rc: http.NewResponseController(w), id: s.ids.next()}
	c.target = requestTarget(r, s.prefix)
	c.path, c.query, _ = strings.Cut(c.target, "?")
	c.bodyUnread = r.Body != nil && r.Body != http.NoBody && r.ContentLength != 0
	c.bodyClaim, c.workClaim, c.responseClaim = c.bodies.Claim(), c.work.Claim(), c.responses.Claim()
	c.conn, c.began = connlimit.FromContext(c.ctx), s.now()
	c.conn.Working()
	defer func() {
		if p := recover(); p != nil {
			c.body = nil // not reused, because the code that panicked may still refer to it
			c.handlePanic(p)
		}
		c.stopWork()
		c.releaseBody()
		c.releaseResponse()
		if c.parked {
			return
		}
		took := s.now().Sub(c.began)
		c.reportOutcome()
		c.reportResponse(took)
		c.logRequest(took)
		if c.truncated {
			panic(http.ErrAbortHandler) // a partial response must not appear complete
		}
	}()
	var handler func(*call) error
	if pull, ok := c.conn.Resume().(*parkedPull); ok {
		handler = func(c *call) error { return c.resumePull(pull) }
	} else {
		handler = c.admit()
	}
	if err := handler(c); err != nil {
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
	c.failure = fmt.Errorf("panic: %v", p)
	if n, due := c.panics.sample(c.now()); due {
		c.log.Error("request panicked", "id", c.id, "method", c.logMethod(), "path", c.logPath(), "requests", n, "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
	}
	if c.status != 0 {
		c.truncated = true
		return
	}
	c.sendError(http.StatusInternalServerError, &relay.Error{Code: "INTERNAL", Text: "internal error, request " + c.id})
}

// logRequest logs the request. It never logs the query, body, signature or full key.
func (c *call) logRequest(took time.Duration) {
	level := slog.LevelDebug
	if c.status >= 500 && !c.clientClosed && !c.shed && c.failure == nil {
		level = slog.LevelInfo
	}
	if !c.log.Enabled(c.ctx, level) {
		return
	}
	attrs := []slog.Attr{
		slog.String("id", c.id), slog.String("method", c.logMethod()), slog.String("path", c.logPath()),
		slog.Int("status", c.status), slog.Duration("took", took),
	}
	if c.authenticated {
		attrs = append(attrs, slog.String("key", c.caller.Key.Fingerprint()))
	}
	c.log.LogAttrs(c.ctx, level, "request", attrs...)
}

// logPath returns the path truncated for logging, because any client can send a long one.
func (c *call) logPath() string { return c.path[:min(len(c.path), 200)] }

func (c *call) logMethod() string { return c.r.Method[:min(len(c.r.Method), 20)] }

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
