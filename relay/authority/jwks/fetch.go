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

	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

const (
	fetchTimeout = 10 * time.Second // includes reading the body
	maxRedirects = 3
)

const (
	errTimeout          = fetchError("no response within 10 s")
	errForeignRedirect  = fetchError("the server redirects to another host or scheme: configure the final URL")
	errTooManyRedirects = fetchError("the server redirects more than 3 times: configure the final URL")
	errUntrusted        = fetchError("the server's TLS certificate is not trusted")
	errDNS              = fetchError("DNS lookup of the server failed")
	errConnClosed       = fetchError("the connection closed before the response was complete")
	errCannotConnect    = fetchError("cannot connect to the server")
)

func badStatus(status int) fetchError {
	return fetchError("the server returned HTTP " + strconv.Itoa(status))
}

// tooLargeError reports a response that exceeds its size limit.
type tooLargeError struct{ fetchError }

func (e tooLargeError) Unwrap() error { return e.fetchError }

// checkURL requires https, or http on loopback, so that responses cannot be forged in
// transit. Its error omits the URL, which may contain a password.
func checkURL(what, address string) error {
	u, err := url.Parse(address)
	if err != nil || u.Hostname() == "" || u.Opaque != "" {
		return fmt.Errorf("the %s URL is invalid", what)
	}
	if u.User != nil || u.Fragment != "" {
		return fmt.Errorf("the %s URL must not contain credentials or a fragment", what)
	}
	isLocalHTTP := u.Scheme == "http" && netutil.IsLoopback(u.Hostname())
	if u.Scheme != "https" && !isLocalHTTP {
		return fmt.Errorf("the %s URL must begin with https:// (http:// only on loopback)", what)
	}
	return nil
}

// fetcher downloads the issuer's documents with limits on size and time. It follows
// redirects only within the same origin.
type fetcher struct{ client *http.Client }

func newFetcher(transport http.RoundTripper) *fetcher {
	if transport == nil {
		transport = netutil.Transport(&http.Transport{
			DialContext:         (&net.Dialer{Timeout: fetchTimeout}).DialContext,
			TLSHandshakeTimeout: fetchTimeout,
			TLSClientConfig:     &tls.Config{MinVersion: tls.VersionTLS12},
			ForceAttemptHTTP2:   true,
			DisableCompression:  true, // so that size limits apply to the bytes received
			MaxIdleConnsPerHost: 2,
			IdleConnTimeout:     90 * time.Second,
		})
	}
	return &fetcher{&http.Client{Transport: transport, CheckRedirect: sameOrigin}}
}

func sameOrigin(to *http.Request, via []*http.Request) error {
	first := via[0].URL
	if to.URL.Scheme != first.Scheme || !strings.EqualFold(to.URL.Host, first.Host) || to.URL.User != nil {
		return errForeignRedirect
	}
	if len(via) > maxRedirects {
		return errTooManyRedirects
	}
	return nil
}

type response struct {
	status int
	etag   string
	body   []byte // read only for status 200
}

// get fetches a URL. Its error is or wraps a fetchError, unless ctx was cancelled.
func (f *fetcher) get(ctx context.Context, address, etag string, limit int64) (response, error) {
	fetchCtx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	got, err := f.doRequest(fetchCtx, address, etag, limit)
	if err != nil && errors.Is(ctx.Err(), context.Canceled) {
		return response{}, ctx.Err()
	}
	if refused, ok := errors.AsType[fetchError](err); ok { // from the redirect policy
		return response{}, refused
	}
	if netutil.IsCloudflare(err) {
		return response{}, outageError{challengeError{fetchError(err.Error())}}
	}
	if err != nil {
		return response{}, outageError{describeNetworkError(err)}
	}
	if int64(len(got.body)) > limit {
		return response{}, tooLargeError{fetchError(fmt.Sprintf("the response is larger than %d KiB", limit>>10))}
	}
	return got, nil
}

// outageError marks a failure that may be temporary: no complete response, or status 408,
// 429 or 5xx.
type outageError struct{ error }

func (o outageError) Unwrap() error { return o.error }

func isOutage(err error) bool { return errors.As(err, new(outageError)) }

// challengeError is a refusal by Cloudflare, whose rules may exempt the issuer's other paths.
type challengeError struct{ error }

func (c challengeError) Unwrap() error { return c.error }

// getDocument returns the body of a 200 response.
func (f *fetcher) getDocument(ctx context.Context, address string, limit int64) ([]byte, error) {
	got, err := f.get(ctx, address, "", limit)
	switch {
	case err != nil:
		return nil, err
	case got.status == http.StatusOK:
		return got.body, nil
	case got.status >= 500, got.status == http.StatusRequestTimeout, got.status == http.StatusTooManyRequests:
		return nil, outageError{badStatus(got.status)}
	}
	return nil, badStatus(got.status)
}

func (f *fetcher) doRequest(ctx context.Context, address, etag string, limit int64) (response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return response{}, err
	}
	req.Header.Set("User-Agent", "agentmbx-relay")
	if etag != "" {
		req.Header.Set("If-None-Match", etag)
	}
	res, err := f.client.Do(req)
	if err != nil {
		return response{}, err
	}
	defer res.Body.Close()
	if err := netutil.CheckCloudflare(res); err != nil {
		return response{}, err
	}
	got := response{status: res.StatusCode, etag: res.Header.Get("ETag")}
	if got.status == http.StatusOK {
		got.body, err = io.ReadAll(io.LimitReader(res.Body, limit+1))
	}
	return got, err
}

// describeNetworkError returns a fixed description of a network error. The error's own text
// contains the URL and a port that changes with each attempt.
func describeNetworkError(err error) fetchError {
	if proxyErr := netutil.ProxyFailure(err); proxyErr != nil {
		return fetchError(proxyErr.Error())
	}
	var errno syscall.Errno
	var network net.Error
	switch {
	case errors.Is(err, context.DeadlineExceeded), errors.As(err, &network) && network.Timeout():
		return errTimeout
	case errors.As(err, new(*net.DNSError)):
		return errDNS
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return errUntrusted
	case errors.As(err, &errno):
		return errCannotConnect + fetchError(": "+errno.Error())
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return errConnClosed
	}
	return errCannotConnect
}
