package lan

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/progress"
	"github.com/agentmbx/agentmbx/relay/internal/timeouts"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	dialTimeout  = 3 * time.Second
	stallTimeout = 15 * time.Second // without progress

	// This is shorter than a host's idle timeout (5 s in 0.5.x), so that no request uses a
	// connection that is being closed.
	idleConnTimeout = 4 * time.Second

	maxText       = 200       // characters kept of any text from another host
	maxResponse   = 256 << 10 // over 1 KiB for each result of a full batch
	maxErrorBytes = 64 << 10
)

// Client sends requests to other hosts. A request times out when it makes no progress,
// uses no proxy and follows no redirect. A Client is safe for concurrent use.
//
// An error matches ErrUnreachable if no connection was made, and is ErrNotInUse or a
// *StatusError for a status other than 200. Any text from the other host in an error is
// sanitised and truncated.
//
// Each addr is a host with or without a port; see NormalizeAddr.
type Client struct {
	now       func() time.Time
	transport *http.Transport
	timeout   time.Duration
}

// NewClient returns a client that uses now for the time in its signatures. If now is nil,
// it uses time.Now.
func NewClient(now func() time.Time) *Client {
	if now == nil {
		now = time.Now
	}
	dialer := &net.Dialer{Timeout: timeouts.Of(dialTimeout)}
	return &Client{now: now, timeout: timeouts.Of(stallTimeout), transport: &http.Transport{
		Proxy: nil, // peers are on the LAN, so ignore the proxy variables
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := dialer.DialContext(ctx, network, addr)
			if err != nil {
				return nil, fmt.Errorf("%w: %w", ErrUnreachable, err)
			}
			return conn, nil
		},
		MaxIdleConns:           32,
		MaxIdleConnsPerHost:    2,
		IdleConnTimeout:        idleConnTimeout,
		MaxResponseHeaderBytes: 64 << 10,
		DisableCompression:     true, // size limits apply to the bytes as received
	}}
}

// Close closes the idle connections.
func (c *Client) Close() { c.transport.CloseIdleConnections() }

// Error returns the status and the other host's message.
func (e *StatusError) Error() string {
	s := "the host returned " + strconv.Itoa(e.Status)
	if e.Reason != "" {
		s += ": " + e.Reason
	}
	return s
}

// callError is a request that failed without a complete response. Its message is sanitised
// and truncated, because net/http quotes whole lines of invalid input.
type callError struct {
	operation string
	err       error
}

func (e *callError) Error() string { return e.operation + ": " + printable(e.err.Error()) }

func (e *callError) Unwrap() error { return e.err }

// sendRequest sends a request and decodes the JSON response into into, unless that is nil.
// The request is unsigned if caller is nil.
func (c *Client) sendRequest(ctx context.Context, caller *Caller, method, addr, path string, body []byte, into any) error {
	addr, err := NormalizeAddr(addr)
	if err != nil {
		return err
	}
	what := method + " " + path + " of " + addr
	ctx, watchdog := progress.Watch(ctx, c.timeout, 0)
	defer watchdog.Stop()
	connected := false
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected = true }})
	req, err := c.newRequest(ctx, caller, method, addr, path, body)
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	// Use the transport directly, so that no redirect is followed and no cookie is kept.
	res, err := watchdog.RoundTrip(c.transport, req)
	if err != nil {
		if !connected && !errors.Is(err, ErrUnreachable) { // the context ended during the dial
			err = fmt.Errorf("%w: %w", ErrUnreachable, err)
		}
		return &callError{what, err}
	}
	defer func() { _ = res.Body.Close() }()
	if res.StatusCode == http.StatusNotFound && res.ContentLength == 0 {
		return ErrNotInUse
	}
	if res.StatusCode != http.StatusOK {
		return &StatusError{Status: res.StatusCode, Reason: errorReason(res)}
	}
	b, err := io.ReadAll(io.LimitReader(res.Body, maxResponse+1))
	if err != nil {
		return &callError{what, err}
	}
	if len(b) > maxResponse {
		return fmt.Errorf("%s: invalid response: over %d bytes", what, maxResponse)
	}
	if into == nil {
		return nil
	}
	if err := wire.Decode(b, into); err != nil {
		return fmt.Errorf("%s: invalid response: %w", what, err)
	}
	return nil
}

func (c *Client) newRequest(ctx context.Context, caller *Caller, method, addr, path string, body []byte) (*http.Request, error) {
	if len(body) > MaxBody {
		return nil, fmt.Errorf("body over %d bytes", MaxBody)
	}
	u := url.URL{Scheme: "http", Host: addr, Path: path}
	req, err := http.NewRequestWithContext(ctx, method, u.String(), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("User-Agent", service)
	if body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	if caller == nil {
		return req, nil
	}
	if caller.Key.IsZero() || !wire.ValidHostName(caller.Host) {
		return nil, errors.New("no host name or key to sign with")
	}
	ts, sig := wire.SignLANHop(caller.Key, method, path, body, c.now())
	req.Header.Set(wire.HeaderHost, caller.Host)
	req.Header.Set(wire.HeaderTS, ts)
	req.Header.Set(wire.HeaderSig, sig)
	if caller.Port > 0 && caller.Port <= 65535 {
		req.Header.Set(headerPort, strconv.Itoa(caller.Port))
	}
	return req, nil
}

// errorReason returns the error member of a response, or "".
func errorReason(res *http.Response) string {
	if res.StatusCode < 400 {
		return "" // the body of a 101 is the raw connection, which has no deadline
	}
	b, err := io.ReadAll(io.LimitReader(res.Body, maxErrorBytes))
	if err != nil {
		return ""
	}
	var a struct {
		Error string `json:"error"`
	}
	if wire.Decode(b, &a) != nil {
		return ""
	}
	return printable(a.Error)
}

// printable makes text from a peer short and safe to print.
func printable(s string) string { return display.Label(s, maxText, '?') }
