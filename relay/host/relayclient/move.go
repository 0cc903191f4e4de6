package relayclient

import (
	"context"
	"crypto/rand"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// ProveMove returns the announcement that the relay with the given key makes now. It sends
// only a new nonce, which that key must sign, and otherwise returns ErrBadResponse.
func (c *Client) ProveMove(ctx context.Context, relay wire.PublicKey) (wire.Move, error) {
	nonce := rand.Text()
	q := request{operation: "proof of the relay's key", method: "GET", target: "/v2/relay/move?nonce=" + nonce, maxBytes: maxSmallResponse}
	return fetch(ctx, c, q, func(body []byte) (wire.Move, error) {
		m, err := wire.ParseMove(body, relay, nonce)
		if err != nil {
			return m, badResponse("the pinned key did not sign this request's nonce")
		}
		return m, nil
	})
}
