package client

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// ProveMove returns the announcement that the relay with the given key makes now. It sends
// only a new nonce, which that key must sign, and otherwise returns ErrBadResponse.
func (c *Client) ProveMove(ctx context.Context, relay wire.PublicKey) (wire.Move, error) {
	return c.fetchProof(ctx, relay, "")
}

// ProveURL is like ProveMove, but a relay that announces nothing may state its public URL
// instead; see [wire.Move.IsAnnounced].
func (c *Client) ProveURL(ctx context.Context, relay wire.PublicKey) (wire.Move, error) {
	return c.fetchProof(ctx, relay, "&public=1")
}

func (c *Client) fetchProof(ctx context.Context, relay wire.PublicKey, params string) (wire.Move, error) {
	nonce := rand.Text()
	q := request{operation: "proof of the relay's key", method: "GET", target: "/v2/relay/move?nonce=" + nonce + params, maxBytes: maxSmallResponse}
	return c.fetch(ctx, q, func(body []byte) (wire.Move, error) {
		m, err := wire.ParseMove(body, relay, nonce)
		if err != nil {
			return m, badResponse("the pinned key did not sign this request's nonce")
		}
		return m, nil
	})
}

// CheckSigned returns nil if the caller's signed requests reach the relay intact. It makes each
// request that mail needs, without changing any queue. The relay continues to list the caller
// as a user of usedURL.
func (c *Client) CheckSigned(ctx context.Context, caller Caller, epoch, usedURL string) error {
	err := c.PullNothing(ctx, caller, epoch)
	if !wasVerified(err) {
		return err
	}
	admitted := err == nil
	if err := c.PushNothing(ctx, caller); !wasVerified(err) {
		return err
	}
	if _, err := c.Ack(ctx, caller, epoch, 0); !wasVerified(err) {
		return err
	}
	// This comes last, because the relay counts the caller as moved if a proxy drops usedURL.
	info, err := c.fetchInfo(ctx, &caller, usedURL)
	if err == nil && admitted && info.You == nil {
		return badResponse("its info does not name this host, so a proxy may be caching it")
	}
	return err
}

// PullNothing requests an empty page, to find out whether the relay serves the caller.
func (c *Client) PullNothing(ctx context.Context, caller Caller, epoch string) error {
	_, err := c.Pull(ctx, caller, PageQuery{After: maxInteger, MaxBytes: 1, Epoch: epoch})
	return err
}

// PushNothing sends a push without items, which maintenance mode refuses. Like a real push, it has some
// kilobytes of base64 and unsorted members, so its signature fails if a proxy truncates or re-encodes it.
func (c *Client) PushNothing(ctx context.Context, caller Caller) error {
	body := `{"items":[],"filler":"` + strings.Repeat("aZ+/", 2000) + `"}`
	q := request{operation: "push", method: "POST", target: "/v2/relay/items", body: []byte(body), caller: &caller, maxBytes: maxSmallResponse}
	_, err := c.fetch(ctx, q, func(body []byte) ([]PushResult, error) { return parseResults(body, nil) })
	return err
}

// wasVerified reports whether err is nil, or a refusal that follows only a valid signature.
func wasVerified(err error) bool {
	if status, ok := errors.AsType[*StatusError](err); ok {
		return slices.Contains([]string{"SESSION_EXPIRED", "DENIED", "MAINTENANCE", "STORE_FULL"}, status.Code)
	}
	return err == nil
}
