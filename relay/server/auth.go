package server

import (
	"net/http"
	"strings"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// parseAuthHeaders reads the signature headers without verifying them. It rejects a
// repeated header, because a proxy might read a different copy than the relay does.
func parseAuthHeaders(h http.Header) (hop relay.SignedHeaders, ok bool) {
	for _, f := range [...]struct {
		name string
		to   *string
	}{{"X-Mbx-Host", &hop.Host}, {"X-Mbx-Key", &hop.Key}, {"X-Mbx-Ts", &hop.TS}, {"X-Mbx-Sig", &hop.Sig}} {
		switch lines := h[f.name]; len(lines) {
		case 0:
		case 1:
			*f.to = lines[0]
		default:
			return relay.SignedHeaders{}, false
		}
	}
	return hop, true
}

// signedPath returns the path that the signature covers. It includes the query, except for
// v1 endpoints.
func (c *call) signedPath() string {
	if strings.HasPrefix(c.path, "/v1/") {
		return c.path
	}
	return c.target
}

// authenticate identifies the caller. It checks the key and the timestamp before it reads
// the body, and the signature afterwards.
func (c *call) authenticate(find findCandidates) error {
	hop, ok := parseAuthHeaders(c.r.Header)
	if !ok {
		return errUnauthenticated
	}
	candidates, err := find(c.relay, c.ctx, hop)
	if err != nil {
		return err
	}
	if err := c.readSignedBody(); err != nil {
		return c.handleUnreadBody(candidates, err)
	}
	// The signed payload is an escaped copy of the body, and can be six times as large.
	if len(c.body) > uncounted {
		work := int64(max(workFactor*len(c.body), wire.HopPayloadSize(c.r.Method, c.signedPath(), hop.TS, c.body)))
		if err := c.reserve(&c.workClaim, work, work); err != nil {
			return err
		}
	}
	caller, err := c.relay.Verify(candidates, hop, c.r.Method, c.signedPath(), c.body)
	if err != nil {
		return err
	}
	c.caller, c.authenticated = caller, true
	return nil
}
