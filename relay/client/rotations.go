package client

import (
	"bytes"
	"context"
	"encoding/json/jsontext"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// MaxRotationKeys is how many keys one call of [Client.Rotations] may name.
const MaxRotationKeys = 100

// MaxFormerKeys is how many former keys one call of [Client.LookUpPeers] may name.
const MaxFormerKeys = 1000

const (
	maxChain             = 1000    // records in a publication or a response
	maxRotationsResponse = 2 << 20 // bytes: 50 of the largest records that a relay stores
)

// Rotations returns the rotation records that lead on from keys, oldest first
// for each key. The caller must verify them. If more is true, it asks again from
// the keys it has reached. The relay must advertise [Features.Rotations].
func (c *Client) Rotations(ctx context.Context, caller Caller, keys []wire.PublicKey) (records [][]byte, more bool, err error) {
	l, err := c.LookUpPeers(ctx, caller, keys, nil)
	return l.Records, l.More, err
}

// PeerLookup is the result of [Client.LookUpPeers].
type PeerLookup struct {
	Records [][]byte
	More    bool
	Revoked []wire.PublicKey // keys of revoked hosts, on the relay's word alone
	Stolen  []byte           // if not nil, the unverified report of thefts: see wire.ParseThefts

	// PeersTag, if not "", promises that the result stays the same for as long as Page.PeersTag
	// has this value. Only [Client.WatchPeers] asks for it.
	PeersTag string
}

// LookUpPeers is like [Client.Rotations], and also asks which of keys and former belong to
// a revoked host. It gets no records for former. A relay before 0.8.0 reports no revocations.
func (c *Client) LookUpPeers(ctx context.Context, caller Caller, keys, former []wire.PublicKey) (l PeerLookup, err error) {
	return c.lookUp(ctx, caller, keys, former, false)
}

// WatchPeers is like [Client.LookUpPeers], and also asks for PeerLookup.PeersTag.
func (c *Client) WatchPeers(ctx context.Context, caller Caller, keys, former []wire.PublicKey) (PeerLookup, error) {
	return c.lookUp(ctx, caller, keys, former, true)
}

func (c *Client) lookUp(ctx context.Context, caller Caller, keys, former []wire.PublicKey, watch bool) (l PeerLookup, err error) {
	if len(keys)+len(former) == 0 {
		return l, nil
	}
	q := request{operation: "look up key rotations", method: "POST", target: "/v2/relay/rotations/lookup", caller: &caller, maxBytes: maxRotationsResponse}
	if len(keys) > MaxRotationKeys || len(former) > MaxFormerKeys {
		return l, q.wrapError(fmt.Errorf("more than %d keys or %d former keys", MaxRotationKeys, MaxFormerKeys))
	}
	q.body, err = wire.Marshal(struct {
		Keys   []wire.PublicKey `json:"keys"`
		Former []wire.PublicKey `json:"former,omitempty"`
		Watch  bool             `json:"watch,omitzero"`
	}{keys, former, watch})
	if err != nil {
		return l, q.wrapError(err)
	}
	return c.fetch(ctx, q, parseLookup)
}

func parseLookup(body []byte) (l PeerLookup, err error) {
	var a struct {
		Rotations *recordList      `json:"rotations"`
		More      *bool            `json:"more"`
		Revoked   []wire.PublicKey `json:"revoked"`
		Stolen    jsontext.Value   `json:"stolen"`
		PeersTag  jsontext.Value   `json:"peers_tag"`
	}
	if err := decode(body, &a); err != nil {
		return l, err
	}
	if a.Rotations == nil || a.More == nil || len(a.Revoked) > MaxRotationKeys+MaxFormerKeys {
		return l, errMembers
	}
	if *a.More && len(*a.Rotations) == 0 {
		return l, badResponse("more is set on an empty page")
	}
	return PeerLookup{*a.Rotations, *a.More, a.Revoked, a.Stolen, jsonTag(a.PeersTag)}, nil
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
