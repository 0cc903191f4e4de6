package server

import (
	"cmp"
	"encoding/json"
	"net/http"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// readUnsignedBody applies the rate limit for the client's address, then reads and decodes
// a body of at most limit bytes.
func (c *call) readUnsignedBody(limit int, into any) error {
	if err := c.relay.AllowAddress(clientAddr(c.r, c.trust)); err != nil {
		return err
	}
	if err := c.readBody(limit); err != nil {
		return err
	}
	return c.decodeBody(into)
}

// readApplicant is readUnsignedBody for a challenge or an enrolment, whose rate limit depends
// on the key that it decodes into pubkey.
func (c *call) readApplicant(into any, pubkey *json.RawMessage) error {
	addr := clientAddr(c.r, c.trust)
	if err := c.relay.AllowEnrolBody(addr); err != nil {
		return err
	}
	if err := c.readOrCount(addr, into); err != nil {
		return err
	}
	return c.relay.AllowApplicant(c.ctx, addr, stringOrEmpty(*pubkey))
}

// readOrCount reads and decodes a small body. An invalid one counts against the rate limit of addr.
func (c *call) readOrCount(addr string, into any) error {
	err := c.readBody(smallBody)
	if err == nil {
		err = c.decodeBody(into)
	}
	if err != nil {
		return cmp.Or(c.relay.AllowAddress(addr), err)
	}
	return nil
}

func (c *call) handleChallenge() error {
	var q struct {
		Host   json.RawMessage `json:"host"`
		Pubkey json.RawMessage `json:"pubkey"`
	}
	if err := c.readApplicant(&q, &q.Pubkey); err != nil {
		return err
	}
	return c.sendChallenge(c.relay.Challenge(c.ctx, stringOrEmpty(q.Host), stringOrEmpty(q.Pubkey)))
}

// handleSignedChallenge serves an enrolled host, which does not count against its address's rate limit.
func (c *call) handleSignedChallenge() error {
	return c.sendChallenge(c.relay.LeaveChallenge(c.ctx, c.caller))
}

func (c *call) sendChallenge(ch string, err error) error {
	if err != nil {
		return err
	}
	b := wire.AppendString(append(make([]byte, 0, 64), `{"challenge":`...), ch)
	c.sendResponse(http.StatusOK, append(b, '}'))
	return nil
}

func (c *call) handleEnrol() error {
	var q struct {
		Host    json.RawMessage `json:"host"`
		Pubkey  json.RawMessage `json:"pubkey"`
		OwnerFP json.RawMessage `json:"owner_fp"`
		Sig     json.RawMessage `json:"sig"`
		Proof   json.RawMessage `json:"proof"`
	}
	if err := c.readApplicant(&q, &q.Pubkey); err != nil {
		return err
	}
	owner, ok := stringField(q.OwnerFP) // an absent field is signed as ""
	if !ok {
		return errOwner
	}
	sig, ok := stringField(q.Sig)
	if !ok {
		return errSigType
	}
	return c.sendOK(c.relay.Enrol(c.ctx, relay.EnrolRequest{
		Host: stringOrEmpty(q.Host), Key: stringOrEmpty(q.Pubkey), OwnerFP: owner, Sig: sig, Proof: q.Proof, Addr: clientAddr(c.r, c.trust),
	}))
}

func (c *call) handleLeave() error {
	var q struct {
		Challenge json.RawMessage `json:"challenge"`
	}
	if err := c.decodeBody(&q); err != nil {
		return err
	}
	return c.sendOK(c.relay.Leave(c.ctx, c.caller, stringOrEmpty(q.Challenge)))
}

func (c *call) handleRotate() error {
	var q struct {
		Rotation json.RawMessage `json:"rotation"`
	}
	addr := clientAddr(c.r, c.trust)
	if err := c.relay.AllowRotationBody(addr); err != nil {
		return err
	}
	if err := c.readOrCount(addr, &q); err != nil {
		return err
	}
	if err := c.relay.AllowRotation(c.ctx, addr, q.Rotation); err != nil {
		return err
	}
	moved, err := c.relay.Rotate(c.ctx, q.Rotation)
	if err != nil {
		return err
	}
	c.sendResponse(http.StatusOK, append(appendInt([]byte(`{"moved":`), moved), '}'))
	return nil
}

// handleDeny applies a deny list from the accounts issuer. A relay without an issuer treats
// the path as unknown.
func (c *call) handleDeny() error {
	if !c.relay.Hosted() {
		return handleUnknownPath(c)
	}
	var q struct {
		Token json.RawMessage `json:"token"`
	}
	if err := c.readUnsignedBody(denyBody, &q); err != nil {
		return err
	}
	token, ok := stringField(q.Token)
	if !ok || token == "" {
		return errNoToken
	}
	res, err := c.relay.ApplyDenyList(c.ctx, relay.SourceIssuer, token)
	if err != nil {
		return err
	}
	c.sendResponse(http.StatusOK, append(appendInt([]byte(`{"added":`), res.Added), '}'))
	return nil
}
