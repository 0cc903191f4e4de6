package client

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/progress"
	"github.com/agentmbx/agentmbx/relay/internal/timeouts"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Options configures a Client. The zero value is usable.
type Options struct {
	Now       func() time.Time  // the time for signatures; nil means time.Now
	Timeout   time.Duration     // how long a call may make no progress; 0 means 15 s. Long polls and bytes in transit add to it
	Transport http.RoundTripper // nil means a new transport, which Close releases
	Version   string            // the program's, for wire.HeaderVersion; "" sends none
}

// Client calls one relay. Safe for concurrent use.
type Client struct {
	base         string // without a trailing slash
	version      string
	now          func() time.Time
	timeout      time.Duration
	transport    http.RoundTripper
	ownTransport *http.Transport // nil if the caller supplied the transport
}

// New returns a client for the relay at base, which must be valid for ParseURL. It makes no
// request.
func New(base string, o Options) (*Client, error) {
	base, err := ParseURL(base)
	if err != nil {
		return nil, err
	}
	c := &Client{base: base, version: wire.ShortVersion(o.Version), now: o.Now, timeout: o.Timeout, transport: o.Transport}
	if c.now == nil {
		c.now = time.Now
	}
	if c.timeout <= 0 {
		c.timeout = timeouts.Of(15 * time.Second)
	}
	if c.transport == nil {
		c.ownTransport = NewTransport()
		c.transport = c.ownTransport
	}
	return c, nil
}

// Close closes the idle connections. The client remains usable.
func (c *Client) Close() {
	if c.ownTransport != nil {
		c.ownTransport.CloseIdleConnections()
	}
}

// NewTransport returns an HTTP/1 transport that limits dial time and header size, and uses
// the proxy variables.
func NewTransport() *http.Transport {
	var http1 http.Protocols
	http1.SetHTTP1(true)
	return netutil.Transport(&http.Transport{
		DialContext:         dial,
		TLSHandshakeTimeout: 10 * time.Second,
		TLSClientConfig:     &tls.Config{MinVersion: tls.VersionTLS12},
		Protocols:           &http1,
		DisableCompression:  true, // size limits apply to the bytes as received
		MaxIdleConns:        8,
		MaxIdleConnsPerHost: 4,
		// This is shorter than a relay's idle timeout (5 s), so that no request uses a
		// connection that is being closed.
		IdleConnTimeout: 4 * time.Second,
	})
}

// Size limits of responses, in bytes.
const (
	maxSmallResponse = 64 << 10
	maxPageResponse  = 16 << 20 // base64 of 8 MiB of items plus one more item; v1 pages are not base64
	maxPushResponse  = 4 << 20
	maxResultBytes   = 5 << 10 // one result with the longest ID, for large pushes
)

// request describes one request to a relay.
type request struct {
	operation string // names the request in errors
	method    string
	target    string // path and query
	body      []byte
	caller    *Caller       // signs the request; nil for an unsigned one
	usedURL   string        // the URL that the caller says it uses; "" means the client's
	noKey     bool          // omit the key header, because v1 identifies the caller by name
	maxBytes  int64         // size limit of a successful response
	wait      time.Duration // how long the relay may hold a long poll
	secret    []byte        // the part of body that errors must not quote

	onData     func(keepAlive bool) error // nil except for a pull; see Client.PollPage
	keepAlives int                        // how many may precede the body
}

// response is a relay's response. If the status is not 200, a body that is incomplete or
// over maxSmallResponse is dropped.
type response struct {
	status int
	date   time.Time
	retry  string // the Retry-After header
	body   []byte
	hint   string // a next step, if an outbound proxy may have sent it
}

// fetch sends a request that must succeed, and returns the result of parse for the
// response body.
func (c *Client) fetch[T any](ctx context.Context, r request, parse func(body []byte) (T, error)) (v T, err error) {
	a, err := c.roundTrip(ctx, r)
	if err != nil {
		return v, err
	}
	if a.status != http.StatusOK {
		return v, r.statusError(a)
	}
	v, err = parse(a.body)
	return v, r.wrapError(err)
}

// roundTrip sends a request and reads the response, whatever its status.
func (c *Client) roundTrip(caller context.Context, call request) (a response, err error) {
	ctx, watchdog := progress.Watch(caller, c.timeout, call.wait)
	defer watchdog.Stop()
	r, err := c.newHTTPRequest(ctx, call)
	if err != nil {
		return a, call.wrapError(err)
	}
	// Use the transport directly, because an http.Client would follow redirects and put the
	// URL into its errors.
	res, err := watchdog.RoundTrip(c.transport, r)
	if err != nil {
		return a, call.unreachableError(ctx, err)
	}
	defer res.Body.Close()
	if err := netutil.CheckCloudflare(res); err != nil {
		return a, fmt.Errorf("%s: %w: %w", call.operation, ErrUnreachable, err)
	}
	a.status, a.hint = res.StatusCode, netutil.ProxyHint(res)
	a.date, _ = http.ParseTime(res.Header.Get("Date"))
	a.retry = res.Header.Get("Retry-After")
	switch {
	case a.status == http.StatusOK && call.onData != nil:
		if err := call.skipKeepAlives(ctx, res, watchdog); err != nil {
			return a, err
		}
		fallthrough
	case a.status == http.StatusOK:
		a.body, err = readBounded(res, call.maxBytes)
	case a.status > http.StatusOK: // a 1xx response has no body, and reading its connection could block
		// The status is enough, so ignore a body that cannot be read.
		if a.body, err = readBounded(res, maxSmallResponse); err != nil && ctx.Err() == nil {
			a.body, err = nil, nil
		}
	}
	switch {
	case errors.Is(err, ErrBadResponse):
		return a, call.wrapError(err)
	case err != nil:
		return a, call.unreachableError(ctx, err)
	}
	return a, nil
}

// skipKeepAlives reads the line feeds before the page in a streamed poll's response. Each gives the
// relay the poll's wait again.
func (r *request) skipKeepAlives(ctx context.Context, res *http.Response, watchdog *progress.Watchdog) error {
	for range r.keepAlives {
		var b [1]byte
		watchdog.AwaitBody(r.wait)
		if _, err := io.ReadFull(res.Body, b[:]); err != nil {
			return r.unreachableError(ctx, err)
		}
		if b[0] != '\n' {
			res.Body = io.NopCloser(io.MultiReader(bytes.NewReader(b[:]), res.Body))
			watchdog.AwaitBody(0)
			break
		}
		if err := r.onData(true); err != nil {
			return err
		}
	}
	return r.onData(false)
}

func (c *Client) newHTTPRequest(ctx context.Context, call request) (*http.Request, error) {
	var body io.Reader
	if call.body != nil {
		body = bytes.NewReader(call.body)
	}
	r, err := http.NewRequestWithContext(ctx, call.method, c.base+call.target, body)
	if err != nil {
		return nil, errors.New("invalid request URL") // not reached: base was parsed, and this package builds the targets
	}
	r.Header.Set("Accept", "application/json")
	r.Header.Set("User-Agent", "agentmbx")
	if call.body != nil {
		r.Header.Set("Content-Type", "application/json")
	}
	if call.caller == nil {
		return r, nil
	}
	return r, c.signRequest(r, call)
}

// signRequest adds the signature headers. The signed path excludes the relay URL's path
// prefix.
func (c *Client) signRequest(r *http.Request, call request) error {
	if call.caller.Key.IsZero() || !wire.ValidHostName(call.caller.Host) {
		return errCaller
	}
	path := call.target
	if strings.HasPrefix(path, "/v1/") {
		path, _, _ = strings.Cut(path, "?")
	}
	ts, sig := wire.SignHop(call.caller.Key, call.method, path, call.body, c.now())
	r.Header.Set(wire.HeaderHost, call.caller.Host)
	r.Header.Set(wire.HeaderURL, cmp.Or(call.usedURL, c.base))
	r.Header.Set(wire.HeaderTS, ts)
	r.Header.Set(wire.HeaderSig, sig)
	if c.version != "" {
		r.Header.Set(wire.HeaderVersion, c.version)
	}
	if !call.noKey {
		r.Header.Set(wire.HeaderKey, call.caller.Key.Public().String())
	}
	return nil
}

var errCaller = errors.New("the caller has no key or no valid host name")

// readBounded reads a whole body. The error matches ErrBadResponse if the body exceeds bound.
// Any other error comes from the connection.
func readBounded(res *http.Response, bound int64) ([]byte, error) {
	if res.ContentLength > bound {
		return nil, errTooLarge
	}
	var b bytes.Buffer
	b.Grow(int(max(res.ContentLength, 0)) + bytes.MinRead)
	if _, err := b.ReadFrom(io.LimitReader(res.Body, bound+1)); err != nil {
		return nil, err
	}
	if int64(b.Len()) > bound {
		return nil, errTooLarge
	}
	return b.Bytes(), nil
}
