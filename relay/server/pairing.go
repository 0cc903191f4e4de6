package server

import (
	"net/http"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// maxPairingBody holds wire.MaxPairSlots of the largest slots.
const maxPairingBody = 64 << 10

func (c *call) handleOfferPairings() (err error) {
	var q struct {
		Slots []wire.PairSlot `json:"slots"`
	}
	if err := c.decodePairing(&q); err != nil {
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
	if err := c.decodePairing(&q); err != nil {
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

func (c *call) decodePairing(v any) error {
	if len(c.body) > maxPairingBody {
		return &httpError{http.StatusBadRequest, "BAD_PAIRING", "a pairing request is limited to 64 KiB"}
	}
	return c.decodeBody(v)
}

func (c *call) sendMarshalled(body []byte, err error) error {
	if err == nil {
		c.sendResponse(http.StatusOK, body)
	}
	return err
}
