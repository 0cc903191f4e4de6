package relayclient

import (
	"bytes"
	"context"
	"fmt"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// MaxRotationKeys is how many keys one call of [Client.Rotations] may name.
const MaxRotationKeys = 100

const (
	maxChain             = 1000    // records in a publication or a response
	maxRotationsResponse = 2 << 20 // bytes: 50 of the largest records that a relay stores
)

// Rotations returns the rotation records that lead on from keys, oldest first
// for each key. The caller must verify them. If more is true, it asks again from
// the keys it has reached. The relay must advertise [Features.Rotations].
func (c *Client) Rotations(ctx context.Context, caller Caller, keys []wire.PublicKey) (records [][]byte, more bool, err error) {
	if len(keys) == 0 {
		return nil, false, nil
	}
	q := request{operation: "look up key rotations", method: "POST", target: "/v2/relay/rotations/lookup", caller: &caller, maxBytes: maxRotationsResponse}
	if len(keys) > MaxRotationKeys {
		return nil, false, q.wrapError(fmt.Errorf("more than %d keys", MaxRotationKeys))
	}
	quoted := make([][]byte, len(keys))
	for i, key := range keys {
		quoted[i] = wire.AppendString(nil, key.String())
	}
	q.body = fmt.Appendf(nil, `{"keys":[%s]}`, bytes.Join(quoted, []byte{','}))
	records, err = fetch(ctx, c, q, func(body []byte) (list [][]byte, err error) {
		list, more, err = parseRotations(body)
		return list, err
	})
	return records, more, err
}

func parseRotations(body []byte) (records [][]byte, more bool, err error) {
	var a struct {
		Rotations *recordList `json:"rotations"`
		More      *bool       `json:"more"`
	}
	if err := decode(body, &a); err != nil {
		return nil, false, err
	}
	if a.Rotations == nil || a.More == nil {
		return nil, false, errMembers
	}
	if *a.More && len(*a.Rotations) == 0 {
		return nil, false, badResponse("more is set on an empty page")
	}
	return *a.Rotations, *a.More, nil
}

// recordList is an array of at most maxChain unverified records.
type recordList [][]byte

func (l *recordList) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	return readElements(dec, func() error {
		if len(*l) == maxChain {
			return errTooLarge
		}
		v, err := dec.ReadValue()
		*l = append(*l, v.Clone())
		return err
	})
}

// PublishRotations sends the newest 1,000 records of the caller's own chain,
// which is ordered oldest first and ends in the caller's key. Peers can then
// look up rotations from keys that the relay never knew. It is idempotent. The
// relay must advertise [Features.Rotations].
func (c *Client) PublishRotations(ctx context.Context, caller Caller, records [][]byte) error {
	if len(records) == 0 {
		return nil
	}
	newest := records[max(0, len(records)-maxChain):]
	body := fmt.Appendf(nil, `{"rotations":[%s]}`, bytes.Join(newest, []byte{','}))
	return c.sendExpectingOK(ctx, request{operation: "publish key rotations", method: "POST", target: "/v2/relay/rotations", body: body, caller: &caller})
}
