package client

import (
	"context"
	"encoding/json/jsontext"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Challenge requests a challenge for Enrol. It is valid for a few minutes and for one enrolment.
func (c *Client) Challenge(ctx context.Context, caller Caller) (string, error) {
	b := wire.AppendString([]byte(`{"host":`), caller.Host)
	b = wire.AppendString(append(b, `,"pubkey":`...), caller.Key.Public().String())
	q := request{operation: "enrolment challenge", method: "POST", target: "/v1/relay/challenge", body: append(b, '}'), maxBytes: maxSmallResponse}
	return c.fetch(ctx, q, parseChallenge)
}

func parseChallenge(body []byte) (string, error) {
	var a struct {
		Challenge *string `json:"challenge"`
	}
	if err := decode(body, &a); err != nil {
		return "", err
	}
	if !isLabel(a.Challenge) {
		return "", errMembers
	}
	return *a.Challenge, nil
}

// Enrol enrols the caller by signing a challenge. proof is the credential that the relay's
// authority requires, or nil. Errors never quote it, even if the response does.
func (c *Client) Enrol(ctx context.Context, caller Caller, ownerFP, challenge string, proof jsontext.Value) error {
	const what = "enrol"
	if caller.Key.IsZero() {
		return (&request{operation: what}).wrapError(errCaller)
	}
	key := caller.Key.Public()
	b := wire.AppendString([]byte(`{"host":`), caller.Host)
	b = wire.AppendString(append(b, `,"pubkey":`...), key.String())
	b = wire.AppendString(append(b, `,"owner_fp":`...), ownerFP)
	b = wire.AppendString(append(b, `,"sig":`...), caller.Key.Sign(wire.EnrolPayload(challenge, caller.Host, key, ownerFP)))
	if proof != nil {
		b = append(append(b, `,"proof":`...), proof...)
	}
	return c.sendExpectingOK(ctx, request{operation: what, method: "POST", target: "/v1/relay/enrol", body: append(b, '}'), secret: proof})
}

// Leave ends the caller's enrolment. A [*StatusError] has the code [wire.CodeHasMail] or
// [wire.CodeHasHeldMail] if the queue is not empty, the status 401 without a code if the caller is not
// enrolled, and the status 404 if the relay is too old.
func (c *Client) Leave(ctx context.Context, caller Caller) error {
	q := request{operation: "leave", method: "POST", target: "/v2/relay/challenge", body: []byte("{}"), caller: &caller, maxBytes: maxSmallResponse}
	challenge, err := c.fetch(ctx, q, parseChallenge)
	if err != nil {
		return err
	}
	q.target, q.body = "/v2/relay/leave", append(wire.AppendString([]byte(`{"challenge":`), challenge), '}')
	return c.sendExpectingOK(ctx, q)
}

// sendExpectingOK sends a request whose response must be {"ok":true}.
func (c *Client) sendExpectingOK(ctx context.Context, r request) error {
	r.maxBytes = maxSmallResponse
	_, err := c.fetch(ctx, r, func(body []byte) (struct{}, error) { return struct{}{}, parseOK(body) })
	return err
}

// Rotate sends a signed rotation and returns the number of items that moved to the new key.
func (c *Client) Rotate(ctx context.Context, record []byte) (moved int64, err error) {
	b := append([]byte(`{"rotation":`), record...)
	q := request{operation: "send a key rotation", method: "POST", target: "/v2/relay/rotate", body: append(b, '}'), maxBytes: maxSmallResponse}
	return c.fetch(ctx, q, parseMoved)
}

func parseMoved(body []byte) (int64, error) {
	var a struct {
		Moved *int64 `json:"moved"`
	}
	if err := decode(body, &a); err != nil {
		return 0, err
	}
	if !validCounts(a.Moved) {
		return 0, errMembers
	}
	return *a.Moved, nil
}
