package lan

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime/debug"
	"strconv"
	"time"
)

// drainBytes of a refused body are read and thrown away at most.
const drainBytes = 2 * MaxBody

// request is one request on its way to its answer.
type request struct {
	*Server
	w   http.ResponseWriter
	r   *http.Request
	ctx context.Context
	rc  *http.ResponseController

	path            string // as sent, without its query: what is signed
	remote          string // the client's address, as calls are counted
	body            []byte // once read
	reserved        int    // bytes of the budget
	bodyUnread      bool   // there is a body and its end was not reached
	responseStarted bool   // the answer was begun
}

// route is one call of the protocol.
type route struct {
	method string
	handle func(*request) (any, error) // the answer's document, or why there is none
}

// routes are found by the path exactly as it was sent: one spelling each.
var routes = map[string]route{
	"/v1/status":     {http.MethodGet, (*request).handleStatus},
	"/v1/pair/hello": {http.MethodGet, (*request).handleHello},
	"/v1/pair/join":  {http.MethodPost, (*request).handleJoin},
	"/v1/rotate":     {http.MethodPost, (*request).handleRotate},
	"/v2/envelopes":  {http.MethodPost, requirePeer((*request).handleEnvelopes)},
	"/v1/receipts":   {http.MethodPost, requirePeer((*request).handleReceipts)},
	"/v1/enc-key":    {http.MethodGet, requirePeer((*request).handleEncKey)},
	"/v1/unpair":     {http.MethodPost, requirePeer((*request).handleUnpair)},
}

// httpError is an answer other than 200 that this package decides.
type httpError struct {
	status int
	text   string
}

func (e *httpError) Error() string { return e.text }

var (
	errPath         = &httpError{http.StatusNotFound, "not found"}
	errMethod       = &httpError{http.StatusMethodNotAllowed, "method not allowed"}
	errBadSignature = &httpError{http.StatusUnauthorized, "bad hop"}
	errNonce        = &httpError{http.StatusUnauthorized, "unknown nonce"}
	errTooLarge     = &httpError{http.StatusRequestEntityTooLarge, "the body is too large"}
	errTooMany      = &httpError{http.StatusTooManyRequests, "too many requests; try again later"}
	errBusy         = &httpError{http.StatusServiceUnavailable, "the host is busy; try again"}
	errSlow         = &httpError{http.StatusBadRequest, "the body took too long"}
	errBody         = &httpError{http.StatusBadRequest, "the body could not be read"}
)

// serveHTTP runs a request through its call, and sees to it that there is one
// answer and nothing left behind.
func (s *Server) serveHTTP(w http.ResponseWriter, r *http.Request) {
	c := &request{
		Server: s, w: w, r: r, ctx: r.Context(), rc: http.NewResponseController(w),
		path: r.URL.EscapedPath(), remote: clientAddr(r),
		bodyUnread: r.Body != nil && r.Body != http.NoBody && r.ContentLength != 0,
	}
	defer func() {
		if p := recover(); p != nil {
			c.handlePanic(p)
		}
		c.releaseBody()
	}()
	if v, err := c.dispatchRoute(); err != nil {
		c.respondWithError(err)
	} else {
		c.writeJSON(http.StatusOK, v)
	}
	if c.bodyUnread {
		c.drainBody()
	}
}

func (c *request) dispatchRoute() (any, error) {
	rt, ok := routes[c.path]
	if !ok {
		return nil, errPath
	}
	if c.r.Method != rt.method {
		c.w.Header().Set("Allow", rt.method)
		return nil, errMethod
	}
	return rt.handle(c)
}

// handlePanic answers for a bug. The log has what happened, the peer does not.
func (c *request) handlePanic(p any) {
	c.log.Error("request panicked", "method", c.r.Method, "path", c.logPath(), "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
	if c.responseStarted {
		panic(http.ErrAbortHandler) // half an answer must not look whole
	}
	c.writeError(http.StatusInternalServerError, "internal error")
}

// respondWithError answers with an error. What a node's error says beside its kind is for
// the log only.
func (c *request) respondWithError(err error) {
	var httpErr *httpError
	switch {
	case errors.As(err, &httpErr):
		c.writeError(httpErr.status, httpErr.text)
	case errors.Is(err, ErrShape):
		c.writeError(http.StatusBadRequest, ErrShape.Error())
	case errors.Is(err, ErrRefused):
		c.writeError(http.StatusUnauthorized, ErrRefused.Error())
	case errors.Is(err, ErrConflict):
		c.writeError(http.StatusConflict, ErrConflict.Error())
	default:
		if c.ctx.Err() == nil { // a client that went away is no news
			c.log.Error("request failed", "method", c.r.Method, "path", c.logPath(), "err", err)
		}
		c.writeError(http.StatusInternalServerError, "internal error")
	}
}

func (c *request) logPath() string { return printable(c.path) }

func (c *request) writeError(status int, text string) {
	c.writeJSON(status, struct {
		Error string `json:"error"`
	}{text})
}

// writeJSON sends a whole answer.
func (c *request) writeJSON(status int, v any) {
	b, err := json.Marshal(v)
	if err != nil {
		panic("lan: answer: " + err.Error()) // not of the types that are answered with
	}
	out := c.slowTransfers.Response(c.w, writeGrace, responseTimeout, int64(c.reserved))
	defer out.Release()
	h := c.w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("Content-Length", strconv.Itoa(len(b)))
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	if c.bodyUnread {
		// What is left of the body would be taken for the next request. This also
		// stops net/http from reading it before it answers.
		h.Set("Connection", "close")
	}
	c.responseStarted = true
	c.w.WriteHeader(status)
	_, _ = out.Write(b) // a client that went away
}

// drainBody reads on for a while after a refusal that left the body unread, so that
// a client which is still sending sees the answer and not a reset.
func (c *request) drainBody() {
	c.releaseBody()
	// A client that waits to be asked for its body sends none.
	if c.rc.Flush() != nil || c.r.Header.Get("Expect") != "" {
		return
	}
	_ = c.rc.SetReadDeadline(time.Now().Add(drainTimeout))
	_, _ = io.CopyN(io.Discard, c.r.Body, drainBytes)
}
