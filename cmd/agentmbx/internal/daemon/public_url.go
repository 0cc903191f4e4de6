package daemon

import (
	"log/slog"
	"net/url"

	"github.com/agentmbx/agentmbx/relay/host"
)

// pathPrefix returns the escaped path of the relay's public URL.
func pathPrefix(publicURL string) string {
	u, err := url.Parse(publicURL)
	if err != nil {
		return ""
	}
	return u.EscapedPath()
}

// warnPublicURL logs a public URL that hosts would refuse. The relay still
// starts, because hosts may reach it at another URL.
func warnPublicURL(log *slog.Logger, publicURL string) {
	if _, err := host.ParseRelayURL(publicURL); publicURL != "" && err != nil {
		log.Warn("hosts cannot use the public URL; correct MBX_RELAY_PUBLIC_URL", "err", err)
	}
}
