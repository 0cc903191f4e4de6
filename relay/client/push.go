package client

import (
	"context"
	"encoding/base64"
	"encoding/json/jsontext"
	"encoding/json/v2"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// maxBatch is the largest batch that any relay accepts.
const maxBatch = 10_000

// Push sends items to the relay and returns one result for each, in order. A result that is
// missing from the response, or names another item, is the zero PushResult. If items is
// empty, Push makes no request.
func (c *Client) Push(ctx context.Context, caller Caller, items []Item) ([]PushResult, error) {
	if len(items) == 0 {
		return nil, nil
	}
	q := request{
		operation: "push", method: "POST", target: "/v2/relay/items", body: pushBody(items), caller: &caller,
		maxBytes: max(maxPushResponse, int64(len(items))*maxResultBytes),
	}
	return c.fetch(ctx, q, func(body []byte) ([]PushResult, error) { return parseResults(body, items) })
}

// pushBody encodes a push by hand, so that it needs only one allocation.
func pushBody(items []Item) []byte {
	size := 16
	for i := range items {
		size += 160 + len(items[i].Kind) + len(items[i].ID) + base64.StdEncoding.EncodedLen(len(items[i].Wire))
	}
	b := append(make([]byte, 0, size), `{"items":[`...)
	for i := range items {
		it := &items[i]
		if i > 0 {
			b = append(b, ',')
		}
		b = wire.AppendString(append(b, `{"kind":`...), it.Kind)
		b = wire.AppendString(append(b, `,"item_id":`...), it.ID)
		if it.Redeliver {
			b = append(b, `,"redeliver":true`...)
		}
		b = append(b, `,"targets":[{"host_pubkey":"`...)
		b = base64.StdEncoding.AppendEncode(b, it.Target[:])
		b = append(b, `","wire_b64":"`...)
		b = base64.StdEncoding.AppendEncode(b, it.Wire)
		b = append(b, `"}]}`...)
	}
	return append(b, `]}`...)
}

func parseResults(body []byte, items []Item) ([]PushResult, error) {
	a := struct {
		Results pushResults `json:"results"`
	}{pushResults{items: items}}
	if err := decode(body, &a); err != nil {
		return nil, err
	}
	if a.Results.out == nil {
		return nil, errMembers
	}
	return a.Results.out, nil
}

// pushResults decodes the results of a push and matches them to items by position.
type pushResults struct {
	items []Item
	out   []PushResult // one for each item; nil until the member is decoded
}

func (r *pushResults) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	r.out = make([]PushResult, len(r.items))
	i := 0
	return readElements(dec, func() error {
		if i >= len(r.items) {
			return dec.SkipValue()
		}
		res, err := readResult(dec)
		if err == nil && res.ItemID == r.items[i].ID {
			r.out[i] = res
		}
		i++
		return err
	})
}

func readResult(dec *jsontext.Decoder) (PushResult, error) {
	var a struct {
		ItemID  *string        `json:"item_id"`
		Status  *string        `json:"status"`
		Targets skippedArray   `json:"targets"`
		Accept  jsontext.Value `json:"accept"`
		Sig     string         `json:"sig"`
	}
	if err := json.UnmarshalDecode(dec, &a); err != nil {
		return PushResult{}, err
	}
	if a.ItemID == nil || a.Status == nil || !a.Targets.present {
		return PushResult{}, errMembers
	}
	return PushResult{
		ItemID: *a.ItemID, Status: printable(*a.Status), Accept: valueOrNil(a.Accept), Sig: a.Sig,
	}, nil
}

// skippedArray requires a member to be an array, and ignores its contents.
type skippedArray struct{ present bool }

func (a *skippedArray) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	if dec.PeekKind() != '[' {
		return errMembers
	}
	a.present = true
	return dec.SkipValue()
}

// readElements reads an array and calls element for each value, which element must read.
func readElements(dec *jsontext.Decoder, element func() error) error {
	if dec.PeekKind() != '[' {
		return errMembers
	}
	if _, err := dec.ReadToken(); err != nil {
		return err
	}
	for dec.PeekKind() != ']' {
		if err := element(); err != nil {
			return err
		}
	}
	_, err := dec.ReadToken()
	return err
}
