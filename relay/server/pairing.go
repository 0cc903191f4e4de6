package server

import (
	"bytes"
	"net/http"

	"github.com/agentmbx/agentmbx/relay/wire"
)

func (c *call) handleOfferPairings() (err error) {
	var q struct {
		Slots []wire.PairSlot `json:"slots"`
	}
	// A slot has up to 15 values. Decoded, even an empty one takes 200 bytes.
	if bytes.Count(c.body, []byte(",")) > 20*wire.MaxPairSlots {
		return &httpError{http.StatusBadRequest, "BAD_PAIRING", "too many pairing slots"}
	}
	if err := c.decodeBody(&q); err != nil {
		return err
	}
	if q.Slots, err = c.relay.OfferPairings(c.ctx, c.caller, q.Slots); err != nil {
		return err
	}
	return c.sendMarshalled(wire.Marshal(q))
}

func (c *call) handleRequestPairing() error {
	var q struct {
		Inviter wire.PublicKey   `json:"inviter"`
		ID      string           `json:"id"`
		Request wire.PairRequest `json:"request"`
	}
	if err := c.decodeBody(&q); err != nil {
		return err
	}
	reply, err := c.relay.RequestPairing(c.ctx, c.caller, q.Inviter, q.ID, q.Request)
	if err != nil {
		return err
	}
	return c.sendMarshalled(wire.Marshal(struct {
		Reply wire.PairReply `json:"reply,omitzero"`
	}{reply}))
}

func (c *call) handleCheckJobInvite() error {
	var q struct {
		ID string `json:"id"`
	}
	if err := c.decodeBody(&q); err != nil {
		return err
	}
	invite, err := c.relay.CheckJobInvite(c.ctx, q.ID)
	if err != nil {
		return err
	}
	return c.sendMarshalled(wire.Marshal(invite))
}
