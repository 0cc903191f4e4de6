package jwks

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/agentmbx/agentmbx/relay/loopback"
	"github.com/agentmbx/agentmbx/relay/outbound"
)

const (
	fetchTime     = 10 * time.Second // for all of an answer
	mostRedirects = 3
)

const (
	slow       = trouble("no response within 10 s")
	elsewhere  = trouble("the server redirects to another host or scheme: configure the final URL")
	redirected = trouble("the server redirects more than 3 times: configure the final URL")
	untrusted  = trouble("the server's TLS certificate is not trusted")
	nameless   = trouble("DNS lookup of the server failed")
	brokeOff   = trouble("the connection closed before the response was complete")
	noAnswer   = trouble("cannot connect to the server")
)

func badStatus(status int) trouble {
	return trouble("the server returned HTTP " + strconv.Itoa(status))
}

// tooLargeError reports a response that exceeds its size limit.
type tooLargeError struct{ trouble }

func (e tooLargeError) Unwrap() error { return e.trouble }

// checkURL refuses addresses that anybody on the way could answer for. Its error
// does not repeat the address, which may hold a password.
func checkURL(what, address string) error {
	u, err := url.Parse(address)
	if err != nil || u.Hostname() == "" || u.Opaque != "" {
		return fmt.Errorf("the %s URL is invalid", what)
	}
	if u.User != nil || u.Fragment != "" {
		return fmt.Errorf("the %s URL must not contain credentials or a fragment", what)
	}
	if u.Scheme != "https" && (u.Scheme != "http" || !loopback.Is(u.Hostname())) {
		return fmt.Errorf("the %s URL must begin with https:// (http:// only on loopback)", what)
	}
	return nil
}

// web fetches what the issuer publishes: bounded in size and time, and from the
// address that was set and no other.
type web struct{ client *http.Client }

func newWeb(transport http.RoundTripper) *web {
	if transport == nil {
		transport = outbound.Transport(&http.Transport{
			DialContext:            (&net.Dialer{Timeout: fetchTime}).DialContext,
			TLSHandshakeTimeout:    fetchTime,
			TLSClientConfig:        &tls.Config{MinVersion: tls.VersionTLS12},
			ForceAttemptHTTP2:      true,
			DisableCompression:     true, // bounds are of what crosses the network
			MaxIdleConnsPerHost:    2,
			IdleConnTimeout:        90 * time.Second,
			MaxResponseHeaderBytes: 64 << 10,
		})
	}
	return &web{&http.Client{Transport: transport, CheckRedirect: sameOrigin}}
}

func sameOrigin(to *http.Request, via []*http.Request) error {
	first := via[0].URL
	if to.URL.Scheme != first.Scheme || !strings.EqualFold(to.URL.Host, first.Host) || to.URL.User != nil {
		return elsewhere
	}
	if len(via) > mostRedirects {
		return redirected
	}
	return nil
}

// answer is what an address answered.
type answer struct {
	status int
	etag   string
	body   []byte // of a 200
}

// get fetches an address. Its errors are troubles, or that of a ctx that was
// cancelled.
func (w *web) get(ctx context.Context, address, etag string, most int64) (answer, error) {
	within, cancel := context.WithTimeout(ctx, fetchTime)
	defer cancel()
	got, err := w.try(within, address, etag, most)
	if err != nil && errors.Is(ctx.Err(), context.Canceled) {
		return answer{}, ctx.Err()
	}
	if refused, ok := errors.AsType[trouble](err); ok { // from the redirect policy
		return answer{}, refused
	}
	if err != nil {
		return answer{}, outage{troubleOf(err)}
	}
	if int64(len(got.body)) > most {
		return answer{}, tooLargeError{trouble(fmt.Sprintf("the response is larger than %d KiB", most>>10))}
	}
	return got, nil
}

// outage marks an error that may pass: no complete response, or status 408, 429 or 5xx.
type outage struct{ error }

func (o outage) Unwrap() error { return o.error }

func isOutage(err error) bool { return errors.As(err, new(outage)) }

// document returns the body of a 200 response.
func (w *web) document(ctx context.Context, address string, most int64) ([]byte, error) {
	got, err := w.get(ctx, address, "", most)
	switch {
	case err != nil:
		return nil, err
	case got.status == http.StatusOK:
		return got.body, nil
	case got.status >= 500, got.status == http.StatusRequestTimeout, got.status == http.StatusTooManyRequests:
		return nil, outage{badStatus(got.status)}
	}
	return nil, badStatus(got.status)
}

func (w *web) try(ctx context.Context, address, etag string, most int64) (answer, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return answer{}, err
	}
	req.Header.Set("User-Agent", "agentmbx-relay")
	if etag != "" {
		req.Header.Set("If-None-Match", etag)
	}
	res, err := w.client.Do(req)
	if err != nil {
		return answer{}, err
	}
	defer res.Body.Close()
	got := answer{status: res.StatusCode, etag: res.Header.Get("ETag")}
	if got.status == http.StatusOK {
		got.body, err = io.ReadAll(io.LimitReader(res.Body, most+1))
	}
	return got, err
}

// troubleOf puts an error of the network into words that are the same each time:
// its own text has ports in it, and the address.
func troubleOf(err error) trouble {
	if proxyErr := outbound.Failure(err); proxyErr != nil {
		return trouble(proxyErr.Error())
	}
	var errno syscall.Errno
	var network net.Error
	switch {
	case errors.Is(err, context.DeadlineExceeded), errors.As(err, &network) && network.Timeout():
		return slow
	case errors.As(err, new(*net.DNSError)):
		return nameless
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return untrusted
	case errors.As(err, &errno):
		return noAnswer + trouble(": "+errno.Error())
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return brokeOff
	}
	return noAnswer
}
