package server

import (
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// httpError is an error response that originates in this package rather than in package relay.
type httpError struct {
	status     int
	code, text string
}

func (e *httpError) Error() string { return e.text }

var (
	errUnauthenticated = &httpError{http.StatusUnauthorized, "", "bad relay hop"}
	errPath            = &httpError{http.StatusNotFound, "NOT_FOUND", "not found"}
	errTooLarge        = &httpError{http.StatusRequestEntityTooLarge, "TOO_LARGE", "the body is too large"}
	errBusy            = &httpError{http.StatusServiceUnavailable, "BUSY", "the relay is busy; try again"}
	errBodyTimeout     = &httpError{http.StatusRequestTimeout, "TIMEOUT", "the body took too long"}
	errBody            = &httpError{http.StatusBadRequest, "BAD_BODY", "the body could not be read"}
	errJSON            = &httpError{http.StatusBadRequest, "BAD_JSON", "bad json"}
	errBatch           = &httpError{http.StatusBadRequest, "BAD_BATCH", "bad batch"}
	errQuery           = &httpError{http.StatusBadRequest, "BAD_QUERY", "bad query"}
	errSigType         = &httpError{http.StatusBadRequest, "BAD_SIGNATURE", "the signature is not a string"}
	errNoToken         = &httpError{http.StatusBadRequest, "BAD_TOKEN", "the token is not a string"}
	errOwner           = &httpError{http.StatusBadRequest, "BAD_OWNER", "bad owner fingerprint"}
	errClientClosed    = &httpError{http.StatusServiceUnavailable, "CLOSED", "the connection was closed"}
)

var statusOfKind = map[relay.Kind]int{
	relay.BadRequest:   http.StatusBadRequest,
	relay.Unauthorized: http.StatusUnauthorized,
	relay.Forbidden:    http.StatusForbidden,
	relay.NotFound:     http.StatusNotFound,
	relay.Conflict:     http.StatusConflict,
	relay.TooMany:      http.StatusTooManyRequests,
	relay.Unavailable:  http.StatusServiceUnavailable,
}

// sendFailure sends the error response for err.
func (c *call) sendFailure(err error) {
	c.logFault(err)
	var httpErr *httpError
	var refusal *relay.Error
	switch {
	case errors.As(err, &httpErr):
		c.sendError(httpErr.status, &relay.Error{Code: httpErr.code, Text: httpErr.text})
	case errors.As(err, &refusal):
		if refusal.RetryAfter > 0 {
			seconds := (refusal.RetryAfter + time.Second - 1) / time.Second
			c.w.Header().Set("Retry-After", strconv.FormatInt(int64(seconds), 10))
		}
		c.sendError(statusOfKind[refusal.Kind], refusal)
	case c.isCancellation(err):
		// Only a client that half-closed its connection will receive this.
		c.clientClosed = true
		c.sendError(errClientClosed.status, &relay.Error{Code: errClientClosed.code, Text: errClientClosed.text})
	default:
		c.sendError(http.StatusInternalServerError, &relay.Error{Code: "INTERNAL", Text: "internal error, request " + c.id})
	}
}

func (c *call) sendError(status int, e *relay.Error) {
	c.code = e.Code
	b := append(make([]byte, 0, 160), `{"error":`...)
	b = wire.AppendString(b, e.Text)
	if e.Code != "" {
		b = wire.AppendString(append(b, `,"code":`...), e.Code)
	}
	if e.Reason != "" {
		b = wire.AppendString(append(b, `,"reason":`...), e.Reason)
	}
	if e.ByIssuer { // not a reason, which older hosts would take for a refused token
		b = append(b, `,"denied_by":"issuer"`...)
	}
	if status == http.StatusUnauthorized && c.r.Method == http.MethodGet && c.path == "/" { // as from a browser
		b = append(b, `,"hint":"this is a relay's mail port: check its health at /readyz"`...)
	}
	if at := e.At; at != nil {
		b = wire.AppendString(append(b, `,"epoch":`...), at.Epoch)
		b = appendInt(append(b, `,"head_seq":`...), at.Head)
	}
	c.sendResponse(status, append(b, '}'))
}

// Constant header values. Responses can share them because net/http only reads them.
var (
	typeJSON        = []string{"application/json"}
	noStore         = []string{"no-store"}
	noSniff         = []string{"nosniff"}
	connectionClose = []string{"close"}
	chunked         = []string{"chunked"}
)

func setCommonHeader(h http.Header, requestID string) {
	h["Content-Type"] = typeJSON
	h["Cache-Control"] = noStore
	h["X-Content-Type-Options"] = noSniff
	h["X-Request-Id"] = []string{requestID}
}

// writeHeader writes the response header. length is -1 if the body's length is unknown.
func (c *call) writeHeader(status, length int) {
	c.stopWork()
	h := c.w.Header()
	setCommonHeader(h, c.id)
	if c.streaming {
		setStreamHeader(h, c.id)
		h["Transfer-Encoding"] = chunked // or net/http would give a short body a length
	} else if length >= 0 {
		h["Content-Length"] = []string{strconv.Itoa(length)}
	}
	if c.bodyUnread {
		// The unread body would be parsed as the next request. Closing the connection also
		// stops net/http from reading the body before it responds.
		h["Connection"] = connectionClose
	}
	if !c.streaming && c.conn.ShouldClose() { // the header of a streamed poll may have been sent already
		h["Connection"] = connectionClose
	}
	c.conn.AwaitClient()
	c.status = status
	c.w.WriteHeader(status)
}

// sendMarshalled sends body, unless the request failed with err.
func (c *call) sendMarshalled(body []byte, err error) error {
	if err == nil {
		c.sendResponse(http.StatusOK, body)
	}
	return err
}

// sendOK sends {"ok":true}, unless the request failed with err.
func (c *call) sendOK(err error) error { return c.sendMarshalled(okBody, err) }

var okBody = []byte(`{"ok":true}`)

// sendResponse sends a complete response with the body b, which must not refer to c.body.
func (c *call) sendResponse(status int, b []byte) {
	c.workClaim.Release()
	// The body's claim covers a response of its size, such as the accepts of a push.
	c.replaceBody(nil)
	if size := int64(len(b)); size > c.bodyClaim.Held()+uncounted && !c.responseClaim.Grow(c.ctx, size, size, 0) {
		c.relay.RecordShortage()
		c.sendFailure(errBusy)
		return
	}
	out := c.slowBodies.Response(c.w, c.times.Write, c.times.Answer, c.bodyClaim.Held()+c.responseClaim.Held())
	defer out.Release()
	c.writeHeader(status, len(b))
	_, _ = out.Write(b) // the client detects a short body by its Content-Length
}
