package lan

import (
	"context"
	"fmt"
)

// handleEnvelopes serves POST /v2/envelopes.
func (c *request) handleEnvelopes(p Peer) (any, error) {
	return handleList(c, "envelopes", MaxEnvelopes, func(ctx context.Context, l [][]byte) ([]Result, error) {
		return c.node.Envelopes(ctx, p, l)
	})
}

// handleReceipts serves POST /v1/receipts.
func (c *request) handleReceipts(p Peer) (any, error) {
	return handleList(c, "receipts", MaxReceipts, func(ctx context.Context, l [][]byte) ([]string, error) {
		return c.node.Receipts(ctx, p, l)
	})
}

// results is the response to a list, with one result per element.
type results[T any] struct {
	Results []T `json:"results"`
}

// handleList passes the list in the body to the node. It fails the request if the node
// returns the wrong number of results, so that the peer resends the list instead of giving
// up on items without a result.
func handleList[T any](c *request, member string, limit int, do func(context.Context, [][]byte) ([]T, error)) (any, error) {
	list, err := parseList(c.body, member, limit)
	if err != nil {
		return nil, err
	}
	got, err := do(c.ctx, list)
	if err != nil {
		return nil, err
	}
	if len(got) != len(list) {
		return nil, fmt.Errorf("%d results for %d %s", len(got), len(list), member)
	}
	if got == nil {
		got = []T{} // encode as [], not null
	}
	return results[T]{got}, nil
}

// encKeyResponse is the response to GET /v1/enc-key.
type encKeyResponse struct {
	V      int    `json:"v"`
	Host   string `json:"host"`
	EncPub string `json:"enc_pub"`
	Sig    string `json:"sig"`
}

// handleEncKey serves GET /v1/enc-key.
func (c *request) handleEncKey(Peer) (any, error) {
	pub, sig, err := c.node.EncKey(c.ctx)
	if err != nil {
		return nil, err
	}
	return encKeyResponse{1, c.node.Identity().Host, pub.String(), sig}, nil
}

// handleUnpair serves POST /v1/unpair.
func (c *request) handleUnpair(p Peer) (any, error) {
	if err := c.node.Unpair(c.ctx, p); err != nil {
		return nil, err
	}
	return struct {
		OK bool `json:"ok"`
	}{true}, nil
}
