package server

import (
	"context"
	"net/http"

	"github.com/agentmbx/agentmbx/relay"
)

// routes maps the endpoints of protocol.md §5 to their handlers. Any other method or path
// gets 404 if the request is validly signed, and 401 otherwise.
var routes = map[string]func(*call) error{
	"GET /healthz": (*call).handleHealthz, "HEAD /healthz": (*call).handleHealthz,
	"GET /readyz": (*call).handleReadyz, "HEAD /readyz": (*call).handleReadyz,

	"GET /v2/relay/info":       (*call).handleInfo,
	"GET /v2/relay/move":       (*call).handleProveMove,
	"POST /v1/relay/challenge": (*call).handleChallenge,
	"POST /v1/relay/enrol":     (*call).handleEnrol,
	"POST /v2/relay/rotate":    (*call).handleRotate,
	"POST /v2/relay/deny":      (*call).handleDeny,

	"POST /v2/relay/items":    requireMailSignature((*call).handlePush),
	"GET /v2/relay/items":     requireMailSignature((*call).handlePull),
	"POST /v2/relay/ack":      requireMailSignature((*call).handleAck),
	"POST /v2/relay/senders":  requireSignature((*call).handlePutSenders),
	"POST /v2/relay/enc-key":  requireSignature((*call).handlePutEncAd),
	"GET /v2/relay/enc-key":   requireSignature((*call).handleGetEncKey),
	"POST /v1/relay/enc-key":  requireSignature((*call).handlePutEncKey),
	"GET /v1/relay/enc-key":   requireSignature((*call).handleGetEncKey),
	"POST /v1/relay/messages": requireSignature((*call).handlePushV1),
	"GET /v1/relay/messages":  requireSignature((*call).handlePullV1),
	"POST /v1/relay/ack":      requireSignature((*call).handleAckV1),

	"POST /v2/relay/rotations":        requireSignature((*call).handlePublishRotations),
	"POST /v2/relay/rotations/lookup": requireSignature((*call).handleLookUpRotations),
	"POST /v2/relay/pairing/invite":   requireSignature((*call).handleCheckJobInvite),
	"POST /v2/relay/pairing/offers":   requireSignature((*call).handleOfferPairings),
	"POST /v2/relay/pairing/requests": requireSignature((*call).handleRequestPairing),

	"POST /v2/relay/challenge": withAuthentication((*relay.Relay).LeaveCandidates, (*call).handleSignedChallenge),
	"POST /v2/relay/leave":     withAuthentication((*relay.Relay).LeaveCandidates, (*call).handleLeave),
}

// bodyLimit returns the largest body of a signed request. No setting changes the size of
// anything but a push.
func bodyLimit(method, path string) int {
	if method != http.MethodPost {
		return smallBody
	}
	switch path {
	case "/v2/relay/items", "/v1/relay/messages":
		return maxBody
	case "/v2/relay/rotations": // 1,000 records of up to 1 KiB
		return 1 << 20
	case "/v2/relay/senders": // a full list has 48 KiB, and one that is twice as long still gets BAD_LIST
		return 128 << 10
	case "/v2/relay/rotations/lookup", "/v2/relay/pairing/offers": // 1,100 keys, or 50 slots
		return 64 << 10
	case "/v2/relay/ack", "/v1/relay/ack", "/v2/relay/enc-key", "/v1/relay/enc-key", "/v2/relay/pairing/requests",
		"/v2/relay/pairing/invite", "/v2/relay/challenge", "/v2/relay/leave":
		return smallBody
	}
	return 1 << 20 // a newer host detects a missing endpoint by its 404
}

var handleUnknownPath = requireSignature(func(*call) error { return errPath })

func (c *call) findHandler() func(*call) error {
	isRead := c.r.Method == http.MethodGet || c.r.Method == http.MethodHead
	if c.metrics != nil && c.path == "/metrics" && isRead {
		return (*call).handleMetrics
	}
	if e, ok := routes[c.r.Method+" "+c.path]; ok {
		return e
	}
	return handleUnknownPath
}

// findCandidates is relay.Relay.Candidates, MailCandidates or LeaveCandidates.
type findCandidates func(*relay.Relay, context.Context, relay.SignedHeaders) ([]relay.Candidate, error)

// requireSignature wraps an endpoint that requires a signed request.
func requireSignature(e func(*call) error) func(*call) error {
	return withAuthentication((*relay.Relay).Candidates, e)
}

// requireMailSignature is like requireSignature for an endpoint that checks its caller
// again in its transaction; see [relay.Relay.MailCandidates].
func requireMailSignature(e func(*call) error) func(*call) error {
	return withAuthentication((*relay.Relay).MailCandidates, e)
}

func withAuthentication(find findCandidates, e func(*call) error) func(*call) error {
	return func(c *call) error {
		if err := c.authenticate(find); err != nil {
			return err
		}
		c.relay.CountRequest(len(c.r.Header["Cf-Connecting-Ip"]) > 0)
		return e(c)
	}
}
