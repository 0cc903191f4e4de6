package relayclient

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/progress"
	"github.com/agentmbx/agentmbx/relay/outbound"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Options are what a client is made of. The zero value is usable.
type Options struct {
	Now       func() time.Time  // the time that hops are signed for; nil means time.Now
	Timeout   time.Duration     // how long a call may make no progress; 0 means 15 s. Long polls and bytes in transit add to it
	Transport http.RoundTripper // nil means one of its own, which Close ends
}

// Client calls one relay. Safe for concurrent use.
type Client struct {
	base         string // without a trailing slash
	now          func() time.Time
	timeout      time.Duration
	transport    http.RoundTripper
	ownTransport *http.Transport // nil when the transport is somebody else's
}

// New makes a client for the relay at base, which ParseURL has to accept. It
// does not call it.
func New(base string, o Options) (*Client, error) {
	base, err := ParseURL(base)
	if err != nil {
		return nil, err
	}
	c := &Client{base: base, now: o.Now, timeout: o.Timeout, transport: o.Transport}
	if c.now == nil {
		c.now = time.Now
	}
	if c.timeout <= 0 {
		c.timeout = 15 * time.Second
	}
	if c.transport == nil {
		c.ownTransport = NewTransport()
		c.transport = c.ownTransport
	}
	return c, nil
}

// Close gives up the idle connections. A call after it still works.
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
	return outbound.Transport(&http.Transport{
		DialContext:         dial,
		TLSHandshakeTimeout: 10 * time.Second,
		TLSClientConfig:     &tls.Config{MinVersion: tls.VersionTLS12},
		Protocols:           &http1,
		DisableCompression:  true, // bounds are of what crosses the network
		MaxIdleConns:        8,
		MaxIdleConnsPerHost: 4,
		// Shorter than a relay keeps an idle connection (5 s), so that no request
		// is written into one that is being closed.
		IdleConnTimeout:        4 * time.Second,
		MaxResponseHeaderBytes: 64 << 10,
	})
}

// Bounds of answers, in bytes.
const (
	maxSmallResponse = 64 << 10
	maxPageResponse  = 16 << 20 // base64 of 8 MiB of wire bytes and of an item over; v1: the bytes themselves
	maxPushResponse  = 4 << 20
	maxResultBytes   = 5 << 10 // one result with the longest id, for pushes of many
)

// request is one call of a relay.
type request struct {
	operation string // for its errors
	method    string
	target    string // path and query
	body      []byte
	caller    *Caller       // who signs it, nil for nobody
	noKey     bool          // v1: the relay finds the caller by its name
	maxBytes  int64         // of a successful answer
	wait      time.Duration // how long the relay may hold it
	secret    []byte        // part of body that no error may repeat
}

// response is what came back: of a status other than 200 no body that is over
// maxSmallResponse or incomplete.
type response struct {
	status int
	date   time.Time
	body   []byte
	hint   string // a next step, if an outbound proxy may have sent it
}

// fetch sends a request that must succeed, and returns the result of parse for the
// response body.
func fetch[T any](ctx context.Context, c *Client, q request, parse func(body []byte) (T, error)) (v T, err error) {
	a, err := c.roundTrip(ctx, q)
	if err != nil {
		return v, err
	}
	if a.status != http.StatusOK {
		return v, q.statusError(a)
	}
	v, err = parse(a.body)
	return v, q.wrapError(err)
}

// roundTrip makes a call and reads its answer, whatever its status.
func (c *Client) roundTrip(caller context.Context, q request) (a response, err error) {
	ctx, watchdog := progress.Watch(caller, c.timeout, q.wait)
	defer watchdog.Stop()
	r, err := c.newHTTPRequest(ctx, q)
	if err != nil {
		return a, q.wrapError(err)
	}
	// Not an http.Client: it would look at redirects and add what it knows of the URL.
	res, err := watchdog.RoundTrip(c.transport, r)
	if err != nil {
		return a, q.unreachableError(ctx, err)
	}
	defer res.Body.Close()
	a.status, a.hint = res.StatusCode, outbound.Hint(res)
	a.date, _ = http.ParseTime(res.Header.Get("Date"))
	switch {
	case a.status == http.StatusOK:
		a.body, err = readBounded(res, q.maxBytes)
	case a.status > http.StatusOK: // below it there is no body but a connection that never ends
		// The status alone says enough: its body is welcome, not needed.
		if a.body, err = readBounded(res, maxSmallResponse); err != nil && ctx.Err() == nil {
			a.body, err = nil, nil
		}
	}
	switch {
	case errors.Is(err, ErrBadAnswer):
		return a, q.wrapError(err)
	case err != nil:
		return a, q.unreachableError(ctx, err)
	}
	return a, nil
}

func (c *Client) newHTTPRequest(ctx context.Context, q request) (*http.Request, error) {
	var body io.Reader
	if q.body != nil {
		body = bytes.NewReader(q.body)
	}
	r, err := http.NewRequestWithContext(ctx, q.method, c.base+q.target, body)
	if err != nil {
		return nil, errors.New("invalid request URL") // not reached: base is parsed and targets are ours
	}
	r.Header.Set("Accept", "application/json")
	r.Header.Set("User-Agent", "agentmbx")
	if q.body != nil {
		r.Header.Set("Content-Type", "application/json")
	}
	if q.caller == nil {
		return r, nil
	}
	return r, c.signRequest(r, q)
}

// signRequest adds the hop. The signed path excludes the relay URL's path prefix.
func (c *Client) signRequest(r *http.Request, q request) error {
	if q.caller.Key.IsZero() || !wire.ValidHostName(q.caller.Host) {
		return errCaller
	}
	path := q.target
	if strings.HasPrefix(path, "/v1/") {
		path, _, _ = strings.Cut(path, "?")
	}
	ts, sig := wire.SignHop(q.caller.Key, q.method, path, q.body, c.now())
	r.Header.Set(wire.HeaderHost, q.caller.Host)
	r.Header.Set(wire.HeaderTS, ts)
	r.Header.Set(wire.HeaderSig, sig)
	if !q.noKey {
		r.Header.Set(wire.HeaderKey, q.caller.Key.Public().String())
	}
	return nil
}

var errCaller = errors.New("the caller has no key or no valid host name")

// readBounded reads a body to its end. One that is over the bound matches
// ErrBadAnswer; any other error is the connection's.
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
