package host

import (
	"errors"
	"strings"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/outbound"
)

// causeOf classifies the error of a request to the relay. It returns "" for most errors.
func causeOf(err error) hostdb.Cause {
	status, responded := errors.AsType[*relayclient.StatusError](err)
	// relayclient keeps only the text of a TLS error and of its own hints.
	has := func(s string) bool { return strings.Contains(err.Error(), s) }
	switch {
	case responded && status.Code == "REVOKED":
		return hostdb.CauseRevoked
	case outbound.Failure(err) != nil, has("_PROXY"):
		return hostdb.CauseProxy
	case has("this port serves HTTPS"):
		return hostdb.CauseNeedsHTTPS
	case has("HTTP response to HTTPS client"), has("does not look like a TLS handshake"):
		return hostdb.CauseNoHTTPS
	case has("x509: certificate signed by unknown authority"):
		return hostdb.CauseUntrustedCert
	case has("x509: "):
		return hostdb.CauseInvalidCert
	}
	return ""
}
