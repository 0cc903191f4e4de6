// Package netutil serves HTTP and TLS, sends connections through the proxy that the environment
// names, and recognises requests that Cloudflare refused in front of their destination.
//
// HTTP requests use HTTPS_PROXY or HTTP_PROXY, and other protocols use ALL_PROXY.
// Loopback addresses and hosts that match NO_PROXY are reached directly. Each variable
// may also be written in lower case. Errors never include a variable's value, which may
// contain a password.
package netutil

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"

	"golang.org/x/net/http/httpproxy"
)

// MaxHeaderBytes limits the header of a response. The default of net/http is 10 MiB.
const MaxHeaderBytes = 64 << 10

// Transport makes t use the proxy variables and, unless it has a limit, [MaxHeaderBytes]. It returns t.
func Transport(t *http.Transport) *http.Transport {
	t.MaxResponseHeaderBytes = cmp.Or(t.MaxResponseHeaderBytes, MaxHeaderBytes)
	t.Proxy = func(r *http.Request) (*url.URL, error) {
		return proxyFor(strings.ToUpper(r.URL.Scheme)+"_PROXY", r.URL)
	}
	t.OnProxyConnectResponse = func(_ context.Context, _ *url.URL, _ *http.Request, res *http.Response) error {
		return checkTunnel(res)
	}
	return t
}

// proxyError is a failure that happened before any byte reached the destination.
type proxyError string

func (e proxyError) Error() string { return string(e) }

// gatewayError is the failure of a working proxy that could not reach the destination.
type gatewayError string

func (e gatewayError) Error() string { return string(e) }

// IsGatewayFailure reports whether a proxy refused a tunnel with a 5xx status, as it does while
// the destination is down.
func IsGatewayFailure(err error) bool {
	_, ok := errors.AsType[gatewayError](err)
	return ok
}

const (
	errUnreachable = proxyError("cannot connect to the proxy: check that it is running, or add the host to NO_PROXY")
	errNoTunnel    = proxyError("the proxy did not open a connection: check its scheme, address and password, or add the host to NO_PROXY")
)

// ProxyFailure returns an error with a next step if the proxy or its setting caused err, and nil
// otherwise. Nothing was sent to the destination. The text is the same each time the
// failure repeats.
func ProxyFailure(err error) error {
	if e, ok := errors.AsType[proxyError](err); ok {
		return e
	}
	if e, ok := errors.AsType[gatewayError](err); ok {
		return e
	}
	if e, ok := errors.AsType[*net.OpError](err); ok {
		switch e.Op {
		case "proxyconnect":
			return errUnreachable
		case "socks connect":
			return errNoTunnel
		}
	}
	return nil
}

// ProxyHint returns a next step if res may be the proxy's own error page, and "" otherwise.
// A proxy forwards http:// requests without a tunnel, so its errors look like the
// destination's. The destination may have received the request.
func ProxyHint(res *http.Response) string {
	switch s := res.StatusCode; {
	case s < http.StatusInternalServerError && s != http.StatusUnauthorized && s != http.StatusForbidden && s != http.StatusProxyAuthRequired:
		return ""
	case res.Request == nil || res.Request.URL.Scheme != "http":
		return ""
	}
	if u, _ := proxyFor("HTTP_PROXY", res.Request.URL); u == nil || strings.HasPrefix(u.Scheme, "socks") {
		return ""
	}
	return "the response may come from the proxy in HTTP_PROXY: check its password and its log, or add the host to NO_PROXY"
}

// checkTunnel returns an error unless res accepts a CONNECT request.
func checkTunnel(res *http.Response) error {
	next := "check that it allows and can reach this host and port, or add the host to NO_PROXY"
	switch res.StatusCode {
	case http.StatusOK:
		return nil
	case http.StatusProxyAuthRequired, http.StatusUnauthorized:
		next = "check the user name and password in the proxy variable"
	}
	status := strings.TrimSpace(fmt.Sprint(res.StatusCode, " ", http.StatusText(res.StatusCode)))
	text := fmt.Sprintf("the proxy returned %s: %s", status, next)
	if res.StatusCode >= http.StatusInternalServerError {
		return gatewayError(text)
	}
	return proxyError(text)
}

// proxyFor returns the proxy that variable names, or nil if target is reached directly.
func proxyFor(variable string, target *url.URL) (*url.URL, error) {
	value := getenv(variable)
	if value == "" || IsLoopback(target.Hostname()) {
		return nil, nil
	}
	// httpproxy ignores a proxy URL that it cannot parse, so it only matches NO_PROXY here.
	config := httpproxy.Config{HTTPProxy: "proxy", HTTPSProxy: "proxy", NoProxy: getenv("NO_PROXY")}
	if u, err := config.ProxyFunc()(target); u == nil || err != nil {
		return nil, err
	}
	u, ok := parse(value)
	if !ok {
		return nil, proxyError(variable + " is not a proxy URL: use http://HOST:PORT or socks5://HOST:PORT, and percent-encode special characters in a password")
	}
	return u, nil
}

func parse(value string) (*url.URL, bool) {
	if !strings.Contains(value, "://") {
		value = "http://" + value
	}
	u, err := url.Parse(value)
	// An @ after the host means that a /, ? or # in the password ended the host early.
	if err != nil || strings.Contains(u.Path+u.RawQuery+u.Fragment, "@") {
		return nil, false
	}
	switch u.Scheme {
	case "https", "socks5", "socks5h":
	case "socks": // as GNOME writes it
		u.Scheme = "socks5"
	case "socks4", "socks4a":
		return nil, false
	default: // net/http also treats schemes such as tcp as http
		u.Scheme = "http"
	}
	return u, u.Hostname() != ""
}

func getenv(name string) string {
	return strings.TrimSpace(cmp.Or(os.Getenv(name), os.Getenv(strings.ToLower(name))))
}
