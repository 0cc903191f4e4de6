package server

import (
	"github.com/agentmbx/agentmbx/relay/wire"
)

// handleProveMove requires no signature, because a host sends none to a URL before this proof.
func (c *call) handleProveMove() error {
	q, err := c.queryParams("nonce", "public")
	if nonce := q["nonce"]; err != nil || len(nonce) > 64 || !wire.ValidItemID(nonce) {
		return errQuery
	}
	publicURL := ""
	if q["public"] == "1" {
		publicURL = c.publicURL
	}
	return c.sendMarshalled(c.relay.ProveURL(c.ctx, q["nonce"], publicURL))
}

// usedURL returns the URL that the caller says it uses. Hosts before 0.8.0 do not say, so
// for them it returns the request's origin. The result must not decide access.
func (c *call) usedURL() string {
	if url := c.r.Header.Get(wire.HeaderURL); url != "" {
		return url
	}
	if c.r.TLS != nil || c.conn.IsTLS() || c.r.Header.Get("X-Forwarded-Proto") == "https" {
		return "https://" + c.r.Host
	}
	return "http://" + c.r.Host
}
