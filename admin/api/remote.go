package api

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

// CheckURL returns the error of [Remote] for a URL, or nil.
func CheckURL(rawURL string) error {
	u, err := url.Parse(rawURL)
	if err != nil {
		return errors.New("invalid URL: use https://HOST:PORT")
	}
	if u.User != nil || u.RawQuery != "" || u.ForceQuery || strings.Contains(rawURL, "#") {
		return errors.New("the URL must not have a user name, query or fragment, because URLs get logged: use --token-file, and replace the token if it was in the URL")
	}
	isHTTP := u.Scheme == "https" || u.Scheme == "http"
	if !isHTTP || u.Hostname() == "" || u.Opaque != "" {
		return errors.New("invalid admin API URL: use https://HOST:PORT")
	}
	if u.Scheme == "http" && !netutil.IsLoopback(u.Hostname()) {
		return errors.New("http:// would send the token unencrypted: use https://, or a tunnel to a local port")
	}
	return nil
}

// URLWarning returns a warning if a valid URL is probably wrong, or else "". It is not an error, because
// a proxy may serve the admin API under any path.
func URLWarning(rawURL string) string {
	u, err := url.Parse(rawURL)
	if err != nil || !strings.EqualFold(path.Base(u.Path), "v1") {
		return ""
	}
	return "the URL ends in /v1, which every request adds itself: remove it, unless a proxy requires it"
}

// Remote returns a client for the admin API at a URL. The URL must be https, or http on a loopback
// address. The certificate must be one that roots trusts or, if that is nil, this system. Errors never
// quote the URL or the token.
func Remote(rawURL, token string, roots *x509.CertPool) (*Client, error) {
	if err := CheckURL(rawURL); err != nil {
		return nil, err
	}
	if !validToken(token) {
		return nil, errors.New("invalid token: must be 16 to 512 printable ASCII characters on one line, without spaces")
	}
	base := strings.TrimRight(rawURL, "/")
	d := net.Dialer{Timeout: 10 * time.Second}
	return &Client{base: base, token: token, location: base, http: http.Client{
		// Do not follow redirects, which would send the token to their target.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: netutil.Transport(&http.Transport{
			TLSClientConfig:     &tls.Config{RootCAs: roots},
			TLSHandshakeTimeout: 10 * time.Second,
			IdleConnTimeout:     30 * time.Second, // shorter than a proxy's, which could close a connection under a new request
			DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
				c, err := d.DialContext(ctx, network, address)
				if err != nil && ctx.Err() == nil {
					err = &unreachableError{fmt.Sprintf("cannot reach the relay at %s: %v", base, err)}
				}
				return countTraffic(c, err)
			},
		}),
	}}, nil
}

const (
	minToken = 16
	maxToken = 512
)

// validToken reports whether s can be sent as a bearer token.
func validToken(s string) bool {
	isUnprintable := func(c rune) bool { return c <= ' ' || c > '~' }
	return len(s) >= minToken && len(s) <= maxToken && !strings.ContainsFunc(s, isUnprintable)
}
