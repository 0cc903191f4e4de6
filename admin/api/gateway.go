package api

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
)

// A gateway is a proxy that authenticates requests itself. The client has only an admin token.
const gatewayAdvice = "have it pass the admin API's requests without a sign-in, or use a tunnel"

// gatewayError describes a redirect, or a refusal that is not the relay's. It returns nil for any
// other response. It quotes nothing from the body, which may contain a sign-in link.
func (c *Client) gatewayError(resp *http.Response, failure errorResponse) error {
	hasKind := admin.Kind(admin.ErrorOfKind(failure.Code, "")) != ""
	if hasKind || failure.Error == unsignedRequest {
		return nil
	}
	switch resp.StatusCode {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNetworkAuthenticationRequired:
		return fmt.Errorf("a gateway at %s refused the request with %d %s, or hid the admin API's refusal of the token: check the token or, if the gateway requires a sign-in, %s",
			c.location, resp.StatusCode, http.StatusText(resp.StatusCode), gatewayAdvice)
	case http.StatusMovedPermanently, http.StatusFound, http.StatusSeeOther, http.StatusTemporaryRedirect, http.StatusPermanentRedirect:
		host := "another address"
		if to, err := resp.Location(); err == nil {
			host = to.Host
		}
		return fmt.Errorf("a gateway at %s responded with %d, a redirect to %.100s: correct the URL or, if the gateway requires a sign-in, %s",
			c.location, resp.StatusCode, host, gatewayAdvice)
	}
	return nil
}

// isWebPage reports whether a response is labelled as a web page.
func isWebPage(resp *http.Response) bool {
	return strings.Contains(strings.ToLower(resp.Header.Get("Content-Type")), "html")
}

// badResultError describes a successful response whose body is not the call's result.
func (c *Client) badResultError(resp *http.Response) error {
	if isWebPage(resp) {
		return fmt.Errorf("%s responded with a web page, not a relay's admin API: correct the URL or, if that is a gateway's sign-in page, %s", c.location, gatewayAdvice)
	}
	return fmt.Errorf("%s is not a relay's admin API, or runs an incompatible version of agentmbx", c.location)
}

// redirectHostOnly is a transport that reduces a response's Location to its host. The rest may
// contain a secret, and [http.Client] quotes a Location that it cannot parse.
type redirectHostOnly struct{ next http.RoundTripper }

func (t redirectHostOnly) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	to, err := resp.Location()
	resp.Header.Del("Location")
	if err == nil && to.Host != "" {
		resp.Header.Set("Location", (&url.URL{Host: to.Host}).String())
	}
	return resp, nil
}
