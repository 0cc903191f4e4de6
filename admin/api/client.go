package api

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

// ErrNotRunning means that no relay could be reached. The Client remains usable, so the
// caller may retry.
var ErrNotRunning = errors.New("no relay is running on this store")

// Unsent reports whether err proves that the call never reached a relay, and so had no effect.
func Unsent(err error) bool {
	var unreachable *unreachableError
	return errors.Is(err, ErrNotRunning) && !errors.As(err, &unreachable)
}

// Client implements admin.API by calling a running relay. It keeps working after the
// relay restarts, and is safe for concurrent use.
type Client struct {
	http     http.Client
	base     string // URL prefix for request paths
	token    string
	location string
	tunnel   *tunnel // nil unless it is the transport
}

var _ admin.API = (*Client)(nil)

// At returns a client for the relay that serves the store in dir. It does not connect until
// a call is made.
func At(dir string) *Client {
	return &Client{base: "http://relay", location: dir, http: http.Client{
		Transport: &http.Transport{
			MaxResponseHeaderBytes: netutil.MaxHeaderBytes,
			// Dial for every call, because a restarted relay may use a different socket.
			DisableKeepAlives: true,
			DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return dialSocket(ctx, dir) },
		},
	}}
}

// Dial returns a client for the relay that serves the store in dir. It returns
// ErrNotRunning if there is none.
func Dial(ctx context.Context, dir string) (*Client, error) {
	c, err := dialSocket(ctx, dir)
	if err != nil {
		return nil, err
	}
	_ = c.Close() // the connection was only a probe
	return At(dir), nil
}

// Location returns the store's folder or the relay's URL, for display.
func (c *Client) Location() string { return c.location }

const (
	maxResponse      = 64 << 20
	maxResponseRows  = 200_000
	maxSmallResponse = 64 << 10 // an error or a single value
	callTimeout      = 30 * time.Second
)

// invoke sends one call to the relay and returns its response.
func (c *Client) invoke[Q, A any](ctx context.Context, rt *route[Q, A], q Q) (a A, err error) {
	path, body, err := rt.encodeRequest(q)
	if err != nil {
		return a, err
	}
	bounded := ctx
	if !rt.noTimeout {
		var stop context.CancelFunc
		bounded, stop = context.WithTimeout(ctx, callTimeout)
		defer stop()
	}
	definite, err := c.fetchJSON(bounded, ctx, rt.method, path, body, &a)
	if !definite && isChange(rt.method, path, body) {
		err = outcomeError{err}
	}
	if path == replicas.path { // the explanation makes this call
		return a, err
	}
	return a, c.explainBadRequest(ctx, err)
}

// fetchJSON sends a request under ctx and decodes the response into out. It uses caller,
// the caller's own context, to distinguish cancellation from the client's timeout.
// definite is false if the call may have taken effect despite the error.
func (c *Client) fetchJSON(ctx, caller context.Context, method, path string, body []byte, out any) (definite bool, err error) {
	var connected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { connected.Store(false) }, // net/http retries a POST only if it sent nothing
		GotConn: func(httptrace.GotConnInfo) { connected.Store(true) },
	})
	resp, err := c.sendRequest(ctx, method, path, body)
	if err != nil {
		return !connected.Load() || netutil.IsCloudflare(err), c.transportError(caller, err)
	}
	defer resp.Body.Close()
	b, err := readResponse(resp)
	switch {
	case err != nil:
		return false, c.transportError(caller, err)
	case len(b) > maxResponse || input.CountValues(b, 2) > maxResponseRows:
		return false, fmt.Errorf("%w: the response is too large: use a lower limit", errkind.ErrBadRequest)
	case resp.StatusCode != http.StatusOK:
		return isDefiniteFailure(resp.StatusCode, b), c.responseError(resp, b)
	case json.Unmarshal(b, out) != nil:
		return false, c.badResultError(resp)
	}
	return true, nil
}

// readResponse reads at most maxResponse+1 bytes of a result, or the start of an error.
func readResponse(resp *http.Response) ([]byte, error) {
	if resp.StatusCode != http.StatusOK {
		return io.ReadAll(io.LimitReader(resp.Body, maxSmallResponse))
	}
	return io.ReadAll(io.LimitReader(resp.Body, maxResponse+1))
}

// sendRequest is sendStream for a body in memory.
func (c *Client) sendRequest(ctx context.Context, method, path string, body []byte) (*http.Response, error) {
	return c.sendStream(ctx, method, path, bytes.NewReader(body), int64(len(body)))
}

// sendStream returns io.ErrUnexpectedEOF if the connection closes before the response begins.
// net/http reports some of those cases with unexported errors, so a trace detects them.
func (c *Client) sendStream(ctx context.Context, method, path string, body io.Reader, size int64) (*http.Response, error) {
	var waiting atomic.Bool // connected, and no byte of the response has arrived
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn:              func(string) { waiting.Store(false) },
		GotConn:              func(httptrace.GotConnInfo) { waiting.Store(true) },
		GotFirstResponseByte: func() { waiting.Store(false) },
	})
	req, err := http.NewRequestWithContext(ctx, method, c.base+path, body)
	if err != nil {
		return nil, err
	}
	req.ContentLength = size
	if c.token != "" {
		req.Header.Set("Authorization", "Bearer "+c.token)
	}
	req.Header.Set("User-Agent", "agentmbx") // 0.12.0 compresses nothing for Go's default
	client := c.http
	client.Transport = redirectHostOnly{client.Transport}
	resp, err := client.Do(req)
	if err != nil && waiting.Load() && ctx.Err() == nil && !errors.As(err, new(*net.OpError)) {
		return nil, io.ErrUnexpectedEOF
	}
	if err != nil {
		return nil, err
	}
	if err := netutil.CheckCloudflare(resp); err != nil {
		resp.Body.Close()
		return nil, err
	}
	return resp, nil
}

// unsignedRequest is the error member of the mail listener's 401. The protocol fixes this
// value, and gives the response no code.
const unsignedRequest = "bad relay hop"

// responseError converts an error response to an error.
func (c *Client) responseError(resp *http.Response, body []byte) error {
	var failure errorResponse
	if json.Unmarshal(body, &failure) != nil || failure.Error == "" {
		failure = errorResponse{} // the body is not the relay's
	}
	if err := c.gatewayError(resp, failure); err != nil {
		return err
	}
	if failure.Error == "" {
		if resp.StatusCode > http.StatusNotImplemented {
			return fmt.Errorf("the proxy at %s got no response from the relay, or does not forward to its admin API: it responded with %d %s", c.location, resp.StatusCode, http.StatusText(resp.StatusCode))
		}
		return fmt.Errorf("%s is not a relay's admin API: it responded with %d %s", c.location, resp.StatusCode, http.StatusText(resp.StatusCode))
	}
	unsigned := resp.StatusCode == http.StatusUnauthorized && failure.Error == unsignedRequest
	unknown := resp.StatusCode == http.StatusNotFound && failure.Code == "NOT_FOUND" // the admin API gives an unknown path no code
	likeMailPort := unsigned || unknown
	if likeMailPort && resp.Header.Get("X-Request-Id") != "" {
		return fmt.Errorf("%s is the relay's mail port, not its admin API: use the address in MBX_ADMIN_LISTEN, or the domain that forwards to it", c.location)
	}
	if failure.Code == codeUnknownOutcome && resp.StatusCode == http.StatusConflict { // its text asks hosts to retry
		failure.Error = store.ErrUnknownOutcome.Error()
	}
	if failure.Code == codeNotRunning && c.tunnel != nil {
		return &stoppedError{failure.Error}
	}
	if failure.RevokedByRestore {
		return admin.ErrRevokedByRestore
	}
	if resp.StatusCode == http.StatusNotFound && failure.Code == "" {
		if warning := URLWarning(c.base); warning != "" {
			return fmt.Errorf("%s; if the URL is right, %w", warning, errUnknownRoute)
		}
		return errUnknownRoute
	}
	return admin.ErrorOfKind(failure.Code, failure.Error)
}

// unreachableError means that the relay could not be reached, or went away during the call.
type unreachableError struct{ text string }

func (e *unreachableError) Error() string { return e.text }

func (e *unreachableError) Unwrap() error { return ErrNotRunning }

// isConnectionClosed reports whether the other end closed the connection.
func isConnectionClosed(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// transportError describes why a request got no response.
func (c *Client) transportError(caller context.Context, err error) error {
	if wrapped, ok := errors.AsType[*url.Error](err); ok {
		err = wrapped.Err // the caller already knows the method and URL
	}
	proxyErr := netutil.ProxyFailure(err)
	switch {
	case caller.Err() != nil:
		return caller.Err()
	case proxyErr != nil:
		return &unreachableError{fmt.Sprintf("cannot reach the relay at %s: %s", c.location, proxyErr)}
	case errors.Is(err, ErrNotRunning), admin.Kind(err) != "":
		return err
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("the relay did not respond within %s", callTimeout)
	case c.tunnel != nil: // the link or the relay has gone
		return &unreachableError{fmt.Sprintf("the connection to the relay at %s was lost", c.location)}
	case isConnectionClosed(err) && c.OverSocket():
		return &unreachableError{"the relay closed the connection before responding"}
	case isConnectionClosed(err):
		// A running relay may also close a TCP connection, so do not report it as unreachable.
		return fmt.Errorf("%s closed the connection early (the relay limits concurrent connections, and blocks an address for a minute after repeated wrong tokens)", c.location)
	}
	if cert, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fmt.Errorf("%s: the TLS certificate is not trusted: %w (for a private CA, give --ca-file or set SSL_CERT_FILE)", c.location, cert.Err)
	}
	return fmt.Errorf("%s: %w", c.location, err)
}

// copyResponse copies the response to a request to w.
func (c *Client) copyResponse(ctx context.Context, method, path string, body []byte, w io.Writer) error {
	resp, err := c.sendRequest(ctx, method, path, body)
	if err != nil {
		return c.transportError(ctx, err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		b, err := readResponse(resp)
		if err != nil {
			return c.transportError(ctx, err)
		}
		return c.explainBadRequest(ctx, c.responseError(resp, b))
	}
	if isWebPage(resp) {
		return c.badResultError(resp)
	}
	if _, err := io.Copy(w, resp.Body); err != nil {
		return c.transportError(ctx, err)
	}
	return nil
}
