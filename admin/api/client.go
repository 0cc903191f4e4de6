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
	"github.com/agentmbx/agentmbx/relay/outbound"
)

// ErrNotRunning: no relay is there to answer. A Client may ask again later.
var ErrNotRunning = errors.New("no relay is running on this store")

// Unsent reports whether err says that a call reached no relay: nothing was done.
func Unsent(err error) bool {
	var unreachable *unreachableError
	return errors.Is(err, ErrNotRunning) && !errors.As(err, &unreachable)
}

// Client is the Service of a running relay. It outlives the relay: once another
// runs, calls reach that. Safe for concurrent use.
type Client struct {
	http     http.Client
	base     string // what a path is put behind
	token    string
	location string
}

var _ admin.Service = (*Client)(nil)

// At is the client of whatever relay runs on the store in dir when it is called.
func At(dir string) *Client {
	return &Client{base: "http://relay", location: dir, http: http.Client{
		Transport: &http.Transport{
			// Each call finds the socket anew: a relay that starts again may have another.
			DisableKeepAlives: true,
			DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return dialSocket(ctx, dir) },
		},
	}}
}

// Dial finds the relay that runs on the store in dir, or ErrNotRunning.
func Dial(ctx context.Context, dir string) (*Client, error) {
	c, err := dialSocket(ctx, dir)
	if err != nil {
		return nil, err
	}
	_ = c.Close() // it was only to see who is there
	return At(dir), nil
}

// Place is the store's folder or the relay's URL, for people.
func (c *Client) Place() string { return c.location }

const (
	maxResponse = 64 << 20
	callTimeout = 30 * time.Second
)

// invoke sends one call to the relay and returns its response.
func invoke[Q, A any](ctx context.Context, c *Client, rt *route[Q, A], q Q) (a A, err error) {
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
	err = c.fetchJSON(bounded, ctx, rt.method, path, body, &a)
	return a, err
}

// fetchJSON asks within ctx; the caller's own context says whether it was the caller
// who gave up.
func (c *Client) fetchJSON(ctx, caller context.Context, method, path string, body []byte, out any) error {
	resp, err := c.sendRequest(ctx, method, path, body)
	if err != nil {
		return c.transportError(caller, err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse+1))
	if err != nil {
		return c.transportError(caller, err)
	}
	if len(b) > maxResponse {
		return fmt.Errorf("%w: the response is too large: use a lower limit", admin.ErrBadRequest)
	}
	if resp.StatusCode == http.StatusOK {
		if json.Unmarshal(b, out) != nil {
			return fmt.Errorf("%s is not a relay's admin API, or runs an incompatible version of agentmbx", c.location)
		}
		return nil
	}
	return c.responseError(resp, b)
}

// sendRequest returns io.ErrUnexpectedEOF if the connection closes before the response begins.
// net/http reports some of those cases with unexported errors, so a trace detects them.
func (c *Client) sendRequest(ctx context.Context, method, path string, body []byte) (*http.Response, error) {
	var waiting atomic.Bool // connected, and no byte of the response has arrived
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn:              func(string) { waiting.Store(false) },
		GotConn:              func(httptrace.GotConnInfo) { waiting.Store(true) },
		GotFirstResponseByte: func() { waiting.Store(false) },
	})
	req, err := http.NewRequestWithContext(ctx, method, c.base+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	if c.token != "" {
		req.Header.Set("Authorization", "Bearer "+c.token)
	}
	resp, err := c.http.Do(req)
	if err != nil && waiting.Load() && ctx.Err() == nil && !errors.As(err, new(*net.OpError)) {
		return nil, io.ErrUnexpectedEOF
	}
	return resp, err
}

// responseError is the error that an answer tells of.
func (c *Client) responseError(resp *http.Response, body []byte) error {
	var p errorResponse
	if json.Unmarshal(body, &p) != nil || p.Error == "" {
		return fmt.Errorf("%s is not a relay's admin API: it responded with %d %s", c.location, resp.StatusCode, http.StatusText(resp.StatusCode))
	}
	// The mail listener rejects an unsigned request without a code, and an unknown path with
	// one. The admin API does the opposite.
	unsigned := resp.StatusCode == http.StatusUnauthorized && p.Code == ""
	unknown := resp.StatusCode == http.StatusNotFound && p.Code == "NOT_FOUND"
	if (unsigned || unknown) && resp.Header.Get("X-Request-Id") != "" {
		return fmt.Errorf("%s is the relay's mail port, not its admin API: use the address in MBX_ADMIN_LISTEN", c.location)
	}
	return admin.OfKind(p.Code, p.Error)
}

// unreachableError is an error of a relay that is not there, or not any more.
type unreachableError struct{ text string }

func (g *unreachableError) Error() string { return g.text }
func (g *unreachableError) Unwrap() error { return ErrNotRunning }

// isConnectionClosed reports whether the other end closed the connection.
func isConnectionClosed(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// transportError describes why a request got no response.
func (c *Client) transportError(caller context.Context, err error) error {
	var wrapped *url.Error
	if errors.As(err, &wrapped) {
		err = wrapped.Err // which call it was is known to who asked
	}
	proxyErr := outbound.Failure(err)
	switch {
	case caller.Err() != nil:
		return caller.Err()
	case proxyErr != nil:
		return &unreachableError{fmt.Sprintf("cannot reach the relay at %s: %s", c.location, proxyErr)}
	case errors.Is(err, ErrNotRunning), admin.Kind(err) != "":
		return err
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("the relay did not respond within %s", callTimeout)
	case isConnectionClosed(err) && c.token == "":
		return &unreachableError{"the relay closed the connection before responding: check whether the request took effect before you retry"}
	case isConnectionClosed(err):
		// Over TCP a relay that is there hangs up, too; whether one is, the next call shows.
		return fmt.Errorf("%s closed the connection early: check whether the request took effect before you retry (the relay limits concurrent connections, and blocks an address for a minute after repeated wrong tokens)", c.location)
	}
	var cert *tls.CertificateVerificationError
	if errors.As(err, &cert) {
		return fmt.Errorf("%s: the TLS certificate is not trusted: %w (for a private CA, set SSL_CERT_FILE)", c.location, cert.Err)
	}
	return fmt.Errorf("%s: %w", c.location, err)
}
