package host

import (
	"errors"
	"strings"

	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/outbound"
)

// cause is a code for a relay failure that has advice of its own. It is stored beside
// the relay's state, so that doctor does not have to interpret the error's text.
type cause string

const (
	causeRevoked       cause = "revoked"        // the relay has revoked this host's key
	causeNeedsHTTPS    cause = "needs-https"    // an http:// URL for a port that serves HTTPS
	causeNoHTTPS       cause = "no-https"       // an https:// URL for a port that does not
	causeUntrustedCert cause = "untrusted-cert" // the certificate's authority is unknown
	causeInvalidCert   cause = "invalid-cert"   // the certificate has the wrong name or dates
	causeProxy         cause = "proxy"          // the outbound proxy failed
)

// connectionFixes has the next step for each cause that prevents a connection.
var connectionFixes = map[cause]string{
	causeNeedsHTTPS:    "the relay serves HTTPS: run agentmbx relay set with an https:// URL",
	causeNoHTTPS:       "this port does not serve HTTPS: check the URL's scheme and port with the relay's operator",
	causeUntrustedCert: "this host does not trust the relay's certificate: install its authority's certificate, or on Linux set SSL_CERT_FILE",
	causeInvalidCert:   "the relay's certificate is not valid for this name or date: check the URL and this host's clock, or contact the relay's operator",
	causeProxy:         "check the address and password in HTTPS_PROXY or HTTP_PROXY, or add the relay to NO_PROXY; restart the daemon after a change",
}

// causeOf classifies the error of a request to the relay. It returns "" for most errors.
func causeOf(err error) cause {
	status, responded := errors.AsType[*relayclient.StatusError](err)
	// relayclient keeps only the text of a TLS error and of its own hints.
	has := func(s string) bool { return strings.Contains(err.Error(), s) }
	switch {
	case responded && status.Code == "REVOKED":
		return causeRevoked
	case outbound.Failure(err) != nil, has("_PROXY"):
		return causeProxy
	case has("this port serves HTTPS"):
		return causeNeedsHTTPS
	case has("HTTP response to HTTPS client"), has("does not look like a TLS handshake"):
		return causeNoHTTPS
	case has("x509: certificate signed by unknown authority"):
		return causeUntrustedCert
	case has("x509: "):
		return causeInvalidCert
	}
	return ""
}
