package client

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// V1EncKey looks up the encryption key of the named host on a v1 relay.
func (c *Client) V1EncKey(ctx context.Context, caller Caller, host string) (EncKey, error) {
	return c.fetchEncKey(ctx, request{target: "/v1/relay/enc-key?host=" + url.QueryEscape(host), caller: &caller, noKey: true})
}

// V1Push sends sealed envelopes to a v1 relay. The relay stores them in order, and stored
// is the number that it accepted. reason says why it stopped, or is "" if it stored all. If
// envelopes is empty, V1Push makes no request.
func (c *Client) V1Push(ctx context.Context, caller Caller, envelopes [][]byte) (stored int, reason string, err error) {
	if len(envelopes) == 0 {
		return 0, "", nil
	}
	body := append(append([]byte(`{"envelopes":[`), bytes.Join(envelopes, []byte(","))...), `]}`...)
	q := request{operation: "v1 push", method: "POST", target: "/v1/relay/messages", body: body, caller: &caller, noKey: true, maxBytes: maxSmallResponse}
	a, err := c.roundTrip(ctx, q)
	if err != nil {
		return 0, "", err
	}
	stored, reason, err = parseStored(a.body, len(envelopes))
	switch a.status {
	case http.StatusOK:
		return stored, reason, q.wrapError(err)
	case http.StatusRequestEntityTooLarge:
		// A body that is too large also gets this status, but without a stored member.
		if err == nil && stored == 0 && reason != "" {
			return 0, reason, nil
		}
	}
	return 0, "", q.statusError(a)
}

func parseStored(body []byte, pushed int) (stored int, reason string, err error) {
	var a struct {
		Stored *int64 `json:"stored"`
		Error  string `json:"error"`
	}
	if err := decode(body, &a); err != nil {
		return 0, "", err
	}
	if !validCounts(a.Stored) {
		return 0, "", errMembers
	}
	if *a.Stored > int64(pushed) {
		return 0, "", badResponse("more items stored than were pushed")
	}
	return int(*a.Stored), printable(a.Error), nil
}

// V1Pull returns one page of the caller's mail, and the cursor to acknowledge and continue
// from. It checks only the JSON syntax of each envelope, so that a bad one does not block
// the rest.
func (c *Client) V1Pull(ctx context.Context, caller Caller, after int64) (items []V1Item, cursor int64, err error) {
	q := request{
		operation: "v1 pull", method: "GET", target: "/v1/relay/messages?after=" + strconv.FormatInt(after, 10),
		caller: &caller, noKey: true, maxBytes: maxPageResponse,
	}
	items, err = c.fetch(ctx, q, func(body []byte) (list []V1Item, err error) {
		list, cursor, err = parseV1Page(body)
		return list, err
	})
	return items, cursor, err
}

func parseV1Page(body []byte) ([]V1Item, int64, error) {
	var items []V1Item
	cursor, err := wire.ParseV1Page(body, maxPull, func(seq int64, from string, envelope []byte) {
		items = append(items, V1Item{Seq: seq, Envelope: envelope, From: from})
	})
	if err != nil {
		return nil, 0, fmt.Errorf("%w: %w", ErrBadResponse, err)
	}
	return items, cursor, nil
}

// V1Ack asks a v1 relay to delete the caller's mail up to and including cursor.
func (c *Client) V1Ack(ctx context.Context, caller Caller, cursor int64) error {
	b := strconv.AppendInt([]byte(`{"cursor":`), cursor, 10)
	return c.sendExpectingOK(ctx, request{operation: "v1 ack", method: "POST", target: "/v1/relay/ack", body: append(b, '}'), caller: &caller, noKey: true})
}
