package delivery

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

	"github.com/agentmbx/agentmbx/relay/outbound"
)

// posting is a channel that makes one HTTP request of each part.
type posting struct {
	place
	url       string
	secrets   secrets
	options   ChannelOptions
	transport *http.Transport

	// write makes the body of a part, and the headers that it needs.
	write func(m Message, part int, text string) (http.Header, []byte)

	// read finds the platform's own words in an answer.
	read func(status int, body []byte) reply
}

// urlSettings are the settings that every channel with a secret URL has.
type urlSettings struct {
	Type    string `json:"type"`
	URL     string `json:"url"`
	URLFile string `json:"url_file"`
}

// newPosting returns a channel that posts to u, in parts of at most room as measured by
// size. The caller sets write and read.
func newPosting(name string, u *url.URL, room int, size func(string) int, o ChannelOptions) *posting {
	return &posting{
		place:     place{name: name, to: u.Host, mark: markOf(u.String()), room: room, size: size},
		url:       u.String(),
		secrets:   secrets{u.RequestURI()},
		options:   o,
		transport: newTransport(o),
	}
}

// Send posts one part.
func (p *posting) Send(ctx context.Context, m Message, part int, text string) error {
	header, body := p.write(m, part, text)
	a, err := p.post(ctx, header, body)
	if err != nil {
		return err
	}
	return p.judge(a)
}

// newTransport returns a transport that never repeats a request. net/http retries when a
// reused connection turns out to be closed, when the request has an idempotency key, or
// when an HTTP/2 server reports that it did nothing. So each request gets a new HTTP/1
// connection, and post gives it a body that can be read only once.
func newTransport(o ChannelOptions) *http.Transport {
	var http1 http.Protocols
	http1.SetHTTP1(true)
	transport := outbound.Transport(&http.Transport{
		DialContext:            (&net.Dialer{Timeout: o.Timeout}).DialContext,
		TLSClientConfig:        &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: o.Roots},
		TLSHandshakeTimeout:    o.Timeout,
		Protocols:              &http1,
		DisableKeepAlives:      true,
		DisableCompression:     true, // bounds are of what crosses the network
		MaxResponseHeaderBytes: maxAnswer,
	})
	if o.Proxy != nil {
		transport.Proxy = func(r *http.Request) (*url.URL, error) {
			u, err := o.Proxy(r)
			if err != nil { // its text may contain a password
				return nil, refusal("the proxy setting is not a URL")
			}
			return u, nil
		}
	}
	return transport
}

// maxAnswer is how much of an answer is read. Every platform says it in less.
const maxAnswer = 64 << 10

// answer is what came back.
type answer struct {
	status int
	header http.Header
	body   []byte
	whole  bool   // body is all of it
	hint   string // a next step, if an outbound proxy may have sent it
}

// post makes one request. Its error says whether it may have arrived: a request is
// written only once there is a connection for it, through TLS and any proxy.
func (p *posting) post(ctx context.Context, header http.Header, body []byte) (answer, error) {
	ctx, cancel := context.WithTimeout(ctx, p.options.Timeout)
	defer cancel()
	var begun atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { begun.Store(true) }})
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, p.url, bytes.NewReader(body))
	if err != nil {
		return answer{}, notSent("the request is invalid: check the URL") // not reached: the settings were checked
	}
	r.GetBody = nil // nothing can read it again
	r.Header = header
	r.Header.Set("User-Agent", cmp.Or(header.Get("User-Agent"), "agentmbx"))
	// Not an http.Client: it would follow redirects and put the URL into its errors.
	res, err := p.transport.RoundTrip(r)
	switch {
	case err != nil && !begun.Load():
		return answer{}, cannotConnect(err)
	case err != nil:
		return answer{}, doubtful("no response: " + trouble(err))
	}
	defer res.Body.Close()
	a := answer{status: res.StatusCode, header: res.Header, hint: outbound.Hint(res)}
	if a.status < http.StatusOK { // no body, but a connection that never ends
		return a, nil
	}
	a.body, err = io.ReadAll(io.LimitReader(res.Body, maxAnswer+1))
	a.whole = err == nil && len(a.body) <= maxAnswer
	return a, nil
}

// cannotConnect describes a failure that happened before anything was sent.
func cannotConnect(err error) *SendError {
	if proxyErr := outbound.Failure(err); proxyErr != nil {
		return notSent(proxyErr.Error())
	}
	return notSent("cannot connect: " + trouble(err))
}

// refusal is an error whose text is ours.
type refusal string

func (r refusal) Error() string { return string(r) }

// trouble puts an error of the network into words that are the same each time. Its
// own text is not shown: it may repeat an address with its secrets, or what came back.
func trouble(err error) string {
	var (
		ours      refusal
		operation *net.OpError
		network   net.Error
		errno     syscall.Errno
	)
	switch {
	case errors.As(err, &ours):
		return ours.Error()
	case outbound.Failure(err) != nil:
		return outbound.Failure(err).Error()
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
