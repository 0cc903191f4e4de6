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

// drainBytes limits how much of a rejected body is read and discarded.
const drainBytes = 2 * MaxBody

// request holds the state of one incoming request.
type request struct {
	*Server
	w   http.ResponseWriter
	r   *http.Request
	ctx context.Context
	rc  *http.ResponseController

	path            string // as sent and signed, without the query
	remote          string // the client's address, for rate limits
	body            []byte // set by readBody
	reserved        int    // bytes reserved in the body budget
	bodyUnread      bool   // there is a body that has not been read to its end
	responseStarted bool
}

// route is one endpoint of the protocol.
type route struct {
	method string
	handle func(*request) (any, error) // returns the value to send as JSON
}

// routes is keyed by the path exactly as sent, so no other encoding of a path matches.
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

// httpError is an error with a response status and a message for the client.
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

// ServeHTTP dispatches a request. It sends exactly one response and releases the body's
// memory, even after a panic. Unlike [Server.Serve], it does not limit headers or idle connections.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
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

func (r *request) dispatchRoute() (any, error) {
	switch inUse, err := r.node.UsesLAN(r.ctx); {
	case err != nil:
		return nil, fmt.Errorf("check for LAN peers and tokens: %w", err)
	case !inUse:
		return nil, ErrNotInUse
	}
	rt, ok := routes[r.path]
	if !ok {
		return nil, errPath
	}
	if r.r.Method != rt.method {
		r.w.Header().Set("Allow", rt.method)
		return nil, errMethod
	}
	return rt.handle(r)
}

// handlePanic logs a panic and responds with a 500 that reveals no details.
func (r *request) handlePanic(p any) {
	r.log.Error("request panicked", "method", r.r.Method, "path", r.logPath(), "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
	if r.responseStarted {
		panic(http.ErrAbortHandler) // a partial response must not look complete
	}
	r.writeError(http.StatusInternalServerError, "internal error")
}

// respondWithError sends the status for err. The details of a Node's error are never sent
// to the client.
func (r *request) respondWithError(err error) {
	var httpErr *httpError
	switch {
	case errors.As(err, &httpErr):
		r.writeError(httpErr.status, httpErr.text)
	case errors.Is(err, ErrNotInUse):
		r.writeResponse(http.StatusNotFound, nil)
	case errors.Is(err, ErrShape):
		r.writeError(http.StatusBadRequest, ErrShape.Error())
	case errors.Is(err, ErrRefused):
		r.writeError(http.StatusUnauthorized, ErrRefused.Error())
	case errors.Is(err, ErrConflict):
		r.writeError(http.StatusConflict, ErrConflict.Error())
	default:
		if r.ctx.Err() == nil { // do not log a client's disconnect
			r.log.Error("request failed", "method", r.r.Method, "path", r.logPath(), "err", err)
		}
		r.writeError(http.StatusInternalServerError, "internal error")
	}
}

func (r *request) logPath() string { return printable(r.path) }

func (r *request) writeError(status int, text string) {
	r.writeJSON(status, struct {
		Error string `json:"error"`
	}{text})
}

// writeJSON sends a complete JSON response.
func (r *request) writeJSON(status int, v any) {
	b, err := json.Marshal(v)
	if err != nil {
		panic("lan: answer: " + err.Error()) // every response type can be encoded
	}
	h := r.w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	r.writeResponse(status, b)
}

func (r *request) writeResponse(status int, body []byte) {
	out := r.slowTransfers.Response(r.w, writeGrace, responseTimeout, int64(r.reserved))
	defer out.Release()
	h := r.w.Header()
	h.Set("Content-Length", strconv.Itoa(len(body)))
	if r.bodyUnread {
		// Close the connection, because the rest of the body would be parsed as the next
		// request. This also stops net/http from reading the body before it responds.
		h.Set("Connection", "close")
	}
	r.responseStarted = true
	r.w.WriteHeader(status)
	_, _ = out.Write(body) // an error means that the client disconnected
}

// drainBody briefly discards the body of a rejected request, so that a client that is still
// sending receives the response instead of a reset.
func (r *request) drainBody() {
	r.releaseBody()
	// A client that waits for 100 Continue sends no body.
	if r.rc.Flush() != nil || r.r.Header.Get("Expect") != "" {
		return
	}
	_ = r.rc.SetReadDeadline(time.Now().Add(r.drainTimeout))
	_, _ = io.CopyN(io.Discard, r.r.Body, drainBytes)
}
