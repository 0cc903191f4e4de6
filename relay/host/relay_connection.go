package host

import "strings"

// connectionFix returns the next step for a request that failed because of the URL's
// scheme, the relay's certificate or an outbound proxy, or "". It takes the error's text,
// which is all that is stored.
func connectionFix(failure string) string {
	has := func(s string) bool { return strings.Contains(failure, s) }
	switch {
	case has("this port serves HTTPS"):
		return "the relay serves HTTPS: run agentmbx relay set with an https:// URL"
	case has("HTTP response to HTTPS client"), has("does not look like a TLS handshake"):
		return "this port does not serve HTTPS: check the URL's scheme and port with the relay's operator"
	case has("x509: certificate signed by unknown authority"):
		return "this host does not trust the relay's certificate: install its authority's certificate, or on Linux set SSL_CERT_FILE"
	case has("x509: "):
		return "the relay's certificate is not valid for this name or date: check the URL and this host's clock, or contact the relay's operator"
	case has("_PROXY"), has("the proxy variable"):
		return "check the address and password in HTTPS_PROXY or HTTP_PROXY, or add the relay to NO_PROXY; restart the daemon after a change"
	}
	return ""
}
