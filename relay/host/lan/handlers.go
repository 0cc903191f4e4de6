package lan

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/util/display"
)

// handleEnvelopes serves POST /v2/envelopes.
func (r *request) handleEnvelopes(p Peer) (any, error) {
	return r.handleList("envelopes", MaxEnvelopes, func(ctx context.Context, l [][]byte) ([]Result, error) {
		return r.node.Envelopes(ctx, p, l)
	})
}

// handleReceipts serves POST /v1/receipts.
func (r *request) handleReceipts(p Peer) (any, error) {
	return r.handleList("receipts", MaxReceipts, func(ctx context.Context, l [][]byte) ([]string, error) {
		return r.node.Receipts(ctx, p, l)
	})
}

// results is the response to a list, with one result per element.
type results[T any] struct {
	Results []T `json:"results"`
}

// handleList passes the list in the body to the node. It fails the request if the node
// returns the wrong number of results, so that the peer resends the list instead of giving
// up on items without a result.
func (r *request) handleList[T any](member string, limit int, do func(context.Context, [][]byte) ([]T, error)) (any, error) {
	list, err := parseList(r.body, member, limit)
	if err != nil {
		return nil, err
	}
	got, err := do(r.ctx, list)
	if err != nil {
		return nil, err
	}
	if len(got) != len(list) {
		return nil, fmt.Errorf("%s for %d %s", display.Plural(len(got), "result"), len(list), member)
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
func (r *request) handleEncKey(Peer) (any, error) {
	pub, sig, err := r.node.EncKey(r.ctx)
	if err != nil {
		return nil, err
	}
	return encKeyResponse{1, r.node.Identity().Host, pub.String(), sig}, nil
}

// handleUnpair serves POST /v1/unpair.
func (r *request) handleUnpair(p Peer) (any, error) {
	if err := r.node.Unpair(r.ctx, p); err != nil {
		return nil, err
	}
	return struct {
		OK bool `json:"ok"`
	}{true}, nil
}
