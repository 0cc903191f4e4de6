package client

import (
	"context"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// pairingBody has the members of all pairing requests and their responses.
type pairingBody struct {
	wire.JobInvite
	Slots   []wire.PairSlot  `json:"slots,omitzero"`
	Inviter wire.PublicKey   `json:"inviter,omitzero"`
	ID      string           `json:"id,omitzero"`
	Request wire.PairRequest `json:"request,omitzero"`
	Reply   wire.PairReply   `json:"reply,omitzero"`
}

// OfferPairings creates or updates the caller's pairing slots, and returns them with any
// requests. The caller must verify those. A relay before 0.8.0 responds with status 404.
func (c *Client) OfferPairings(ctx context.Context, caller Caller, offers []wire.PairSlot) ([]wire.PairSlot, error) {
	a, err := c.exchangePairing(ctx, caller, "offers", pairingBody{Slots: offers})
	return a.Slots, err
}

// RequestPairing leaves a request in the slot of a link, and returns the inviting host's reply
// if there is one. The caller must verify it.
func (c *Client) RequestPairing(ctx context.Context, caller Caller, link wire.LinkKey) (wire.PairReply, error) {
	a, err := c.exchangePairing(ctx, caller, "requests", pairingBody{Inviter: link.HostKey, ID: link.SlotID(), Request: link.Request(caller.Host, caller.Key.Public())})
	return a.Reply, err
}

// RequestJobPairing is like [Client.RequestPairing] for a job link. The relay must advertise [Features.Jobs].
func (c *Client) RequestJobPairing(ctx context.Context, caller Caller, link wire.LinkKey, deadline time.Time) (wire.PairReply, error) {
	a, err := c.exchangePairing(ctx, caller, "requests", pairingBody{Inviter: link.HostKey, ID: link.SlotID(), Request: link.JobRequest(caller.Key.Public(), deadline)})
	return a.Reply, err
}

// CheckJobInvite returns the refusal that a job would get with the invite that has an ID, which is ""
// for no invite. The relay must advertise [Features.Jobs].
func (c *Client) CheckJobInvite(ctx context.Context, caller Caller, id string) (wire.JobInvite, error) {
	a, err := c.exchangePairing(ctx, caller, "invite", pairingBody{ID: id})
	return a.JobInvite, err
}

func (c *Client) exchangePairing(ctx context.Context, caller Caller, path string, body pairingBody) (_ pairingBody, err error) {
	q := request{operation: "exchange pairing messages", method: "POST", target: "/v2/relay/pairing/" + path, caller: &caller, maxBytes: maxSmallResponse}
	if q.body, err = wire.Marshal(body); err != nil {
		return pairingBody{}, q.wrapError(err)
	}
	return c.fetch(ctx, q, func(response []byte) (a pairingBody, err error) {
		if err := decode(response, &a); err != nil {
			return pairingBody{}, err
		}
		malformed := func(s wire.PairSlot) bool { return !s.WellFormed() }
		if len(a.Slots) > wire.MaxPairSlots || slices.ContainsFunc(a.Slots, malformed) {
			return pairingBody{}, errMembers
		}
		if !a.Reply.IsZero() && malformed(wire.PairSlot{ID: body.ID, Reply: a.Reply}) {
			return pairingBody{}, errMembers
		}
		return a, nil
	})
}
