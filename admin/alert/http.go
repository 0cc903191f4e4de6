package alert

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"sync/atomic"
	"syscall"

	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

// httpChannel sends each part in one HTTP request.
type httpChannel struct {
	destination
	url       string
	secrets   secrets
	options   ChannelOptions
	transport *http.Transport

	// encodeRequest returns the headers and the body for a part.
	encodeRequest func(m Message, part int, text string) (http.Header, []byte)

	// parseResponse interprets a response in the service's own format.
	parseResponse func(status int, body []byte) serviceReply
}

// urlSettings are the settings that every channel with a secret URL has.
type urlSettings struct {
	Type    string `json:"type"`
	URL     string `json:"url"`
	URLFile string `json:"url_file"`
}

// newHTTPChannel returns a channel that posts to u, in parts of at most limit as measured
// by size. The caller sets encodeRequest and parseResponse.
func newHTTPChannel(name string, u *url.URL, limit int, size func(string) int, o ChannelOptions) *httpChannel {
	return &httpChannel{
		destination: destination{name: name, to: u.Host, mark: destinationMark(u.String()), maxLength: limit, measure: size},
		url:         u.String(),
		secrets:     secrets{u.RequestURI()},
		options:     o,
		transport:   newTransport(o),
	}
}

// Send posts one part.
func (c *httpChannel) Send(ctx context.Context, m Message, part int, text string) error {
	header, body := c.encodeRequest(m, part, text)
	a, err := c.postOnce(ctx, header, body)
	if err != nil {
		return err
	}
	return c.classifyResponse(a)
}

// newTransport returns a transport that never repeats a request. net/http retries when a
// reused connection turns out to be closed, when the request has an idempotency key, or
// when an HTTP/2 server reports that it did nothing. So each request gets a new HTTP/1
// connection, and postOnce gives it a body that can be read only once.
func newTransport(o ChannelOptions) *http.Transport {
	var http1 http.Protocols
	http1.SetHTTP1(true)
	transport := netutil.Transport(&http.Transport{
		DialContext:         (&net.Dialer{Timeout: o.Timeout}).DialContext,
		TLSClientConfig:     &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: o.Roots},
		TLSHandshakeTimeout: o.Timeout,
		Protocols:           &http1,
		DisableKeepAlives:   true,
		DisableCompression:  true, // so that size limits apply to the bytes received
	})
	if o.Proxy != nil {
		transport.Proxy = func(r *http.Request) (*url.URL, error) {
			u, err := o.Proxy(r)
			if err != nil { // its text may contain a password
				return nil, safeError("the proxy setting is not a URL")
			}
			return u, nil
		}
	}
	return transport
}

// maxResponseSize limits how much of a response is read. Every service's responses are smaller.
const maxResponseSize = 64 << 10

// response is an HTTP response whose body has been read.
type response struct {
	status   int
	header   http.Header
	body     []byte
	complete bool   // body is not truncated
	hint     string // advice for the operator, if the response may come from an outbound proxy
}

// postOnce makes one request. Its error is NotSent if no connection was established,
// including TLS and any proxy, because nothing is written before that. Otherwise it is
// MaybeSent.
func (c *httpChannel) postOnce(ctx context.Context, header http.Header, body []byte) (response, error) {
	ctx, cancel := context.WithTimeout(ctx, c.options.Timeout)
	defer cancel()
	var begun atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { begun.Store(true) }})
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url, bytes.NewReader(body))
	if err != nil {
		return response{}, notSent("the request is invalid: check the URL") // unreachable after the settings were validated
	}
	r.GetBody = nil // prevents a retry
	r.Header = header
	r.Header.Set("User-Agent", cmp.Or(header.Get("User-Agent"), "agentmbx"))
	// An http.Client would follow redirects and put the URL into its errors.
	res, err := c.transport.RoundTrip(r)
	switch {
	case err != nil && !begun.Load():
		return response{}, cannotConnect(err)
	case err != nil:
		return response{}, doubtful("no response: " + describeNetworkError(err))
	}
	defer res.Body.Close()
	a := response{status: res.StatusCode, header: res.Header, hint: netutil.ProxyHint(res)}
	if a.status < http.StatusOK { // after a protocol switch, reading the body would never end
		return a, nil
	}
	a.body, err = io.ReadAll(io.LimitReader(res.Body, maxResponseSize+1))
	a.complete = err == nil && len(a.body) <= maxResponseSize
	return a, nil
}

// cannotConnect describes a failure that happened before anything was sent.
func cannotConnect(err error) *SendError {
	if proxyErr := netutil.ProxyFailure(err); proxyErr != nil {
		return notSent(proxyErr.Error())
	}
	return notSent("cannot connect: " + describeNetworkError(err))
}

// safeError is an error whose text this package wrote, so it contains no secrets.
type safeError string

func (e safeError) Error() string { return string(e) }

// describeNetworkError returns a fixed description of a network error. The error's own text
// may contain a secret URL or part of the response.
func describeNetworkError(err error) string {
	var (
		safe      safeError
		operation *net.OpError
		network   net.Error
		errno     syscall.Errno
	)
	switch {
	case errors.As(err, &safe):
		return safe.Error()
	case netutil.ProxyFailure(err) != nil:
		return netutil.ProxyFailure(err).Error()
	case errors.Is(err, context.Canceled):
		return "interrupted"
	case errors.Is(err, context.DeadlineExceeded), errors.As(err, &network) && network.Timeout():
		return "timed out"
	case errors.As(err, new(*net.DNSError)):
		return "DNS lookup failed"
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return "the server's certificate failed verification"
	case errors.Is(err, http.ErrSchemeMismatch), errors.As(err, new(tls.RecordHeaderError)):
		return "the server did not respond with TLS"
	case errors.As(err, &operation) && operation.Op == "remote error":
		return "the server rejected the TLS handshake"
	case errors.As(err, &errno):
		return errno.Error()
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return "the connection was closed"
	}
	return "the connection failed"
}
