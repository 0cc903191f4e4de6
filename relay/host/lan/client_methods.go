package lan

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/agentmbx/agentmbx/relay/wire"
)

func invalidResponse(text string) error { return errors.New("invalid response: " + text) }

// Status returns the identity of the AgentMBX host at addr.
func (c *Client) Status(ctx context.Context, addr string) (Status, error) {
	var s Status
	if err := c.sendRequest(ctx, nil, http.MethodGet, addr, "/v1/status", nil, &s); err != nil {
		return Status{}, err
	}
	switch {
	case s.Service != service:
		return Status{}, invalidResponse("not an agentmbx host")
	case !wire.ValidHostName(s.Host):
		return Status{}, invalidResponse("bad host name")
	case s.HostPubkey.IsZero():
		return Status{}, invalidResponse("bad host_pubkey")
	}
	s.Version, s.StartedAt = printable(s.Version), printable(s.StartedAt)
	return s, nil
}

// Hello fetches the other host's identity and a nonce for Join.
func (c *Client) Hello(ctx context.Context, addr string) (Hello, error) {
	var a helloResponse
	if err := c.sendRequest(ctx, nil, http.MethodGet, addr, "/v1/pair/hello", nil, &a); err != nil {
		return Hello{}, err
	}
	if a.V != 1 || !wire.ValidHostName(a.Host) {
		return Hello{}, invalidResponse("bad v or host name")
	}
	key, err := wire.ParsePublicKey(a.HostPubkey)
	if err != nil {
		return Hello{}, invalidResponse("bad host_pubkey")
	}
	h := Hello{Host: a.Host, HostKey: key, Nonce: a.Nonce}
	if a.OwnerPubkey != nil {
		if _, err := wire.ParsePublicKey(*a.OwnerPubkey); err != nil {
			return Hello{}, invalidResponse("bad owner_pubkey")
		}
		h.OwnerKey = *a.OwnerPubkey
	}
	if !validLength(a.Nonce, maxNonce) {
		return Hello{}, invalidResponse("bad nonce")
	}
	return h, nil
}

// Join requests a pairing. The caller must verify the returned MAC.
func (c *Client) Join(ctx context.Context, addr string, j JoinRequest) (host, mac string, err error) {
	body, err := json.Marshal(joinBody{
		V: 1, Host: j.Host, HostPubkey: j.HostKey.String(), OwnerPubkey: orNull(j.OwnerKey),
		Nonce: j.Nonce, Addr: j.Addr, NonceA: j.NonceA, MAC: j.MAC,
	})
	if err != nil {
		return "", "", err
	}
	var a joinResponse
	if err := c.sendRequest(ctx, nil, http.MethodPost, addr, "/v1/pair/join", body, &a); err != nil {
		return "", "", err
	}
	if a.V != 1 || !wire.ValidHostName(a.Host) {
		return "", "", invalidResponse("bad v or host name")
	}
	if !validLength(a.MAC, maxMAC) {
		return "", "", invalidResponse("bad mac")
	}
	return a.Host, a.MAC, nil
}

// Rotate sends signed rotations and returns their results in order, sanitised and
// truncated. There may be fewer results than records.
func (c *Client) Rotate(ctx context.Context, addr string, records [][]byte) ([]string, error) {
	return c.postList[string](ctx, nil, addr, "/v1/rotate", "records", MaxRotations, records)
}

// Envelopes sends mail and returns the results in order, sanitised and truncated. There may
// be fewer results than envelopes. A result is empty if it was null or had the wrong
// envelope ID.
func (c *Client) Envelopes(ctx context.Context, caller Caller, addr string, envelopes [][]byte) ([]Result, error) {
	got, err := c.postList[Result](ctx, &caller, addr, "/v2/envelopes", "envelopes", MaxEnvelopes, envelopes)
	if err != nil {
		return nil, err
	}
	for i := range got {
		var sent struct {
			ID string `json:"id"`
		}
		if wire.Decode(envelopes[i], &sent) != nil || got[i].ID != sent.ID {
			got[i] = Result{}
		}
		got[i].Result = printable(got[i].Result)
	}
	return got, nil
}

// Receipts sends delivery receipts and returns their results in order, sanitised and
// truncated. There may be fewer results than receipts.
func (c *Client) Receipts(ctx context.Context, caller Caller, addr string, receipts [][]byte) ([]string, error) {
	return c.postList[string](ctx, &caller, addr, "/v1/receipts", "receipts", MaxReceipts, receipts)
}

// EncKey fetches the other host's encryption key. The caller must verify its signature.
func (c *Client) EncKey(ctx context.Context, caller Caller, addr string) (host string, pub wire.EncPublicKey, sig string, err error) {
	var a encKeyResponse
	if err := c.sendRequest(ctx, &caller, http.MethodGet, addr, "/v1/enc-key", nil, &a); err != nil {
		return "", wire.EncPublicKey{}, "", err
	}
	if a.V != 1 || !wire.ValidHostName(a.Host) {
		return "", wire.EncPublicKey{}, "", invalidResponse("bad v or host name")
	}
	if pub, err = wire.ParseEncPublicKey(a.EncPub); err != nil {
		return "", wire.EncPublicKey{}, "", invalidResponse("bad enc_pub")
	}
	if b, err := wire.DecodeBase64(a.Sig); err != nil || len(b) != 64 {
		return "", wire.EncPublicKey{}, "", invalidResponse("bad sig")
	}
	return a.Host, pub, a.Sig, nil
}

// Unpair asks the other host to remove its pairing with the caller.
func (c *Client) Unpair(ctx context.Context, caller Caller, addr string) error {
	return c.sendRequest(ctx, &caller, http.MethodPost, addr, "/v1/unpair", nil, nil)
}

// postList sends JSON documents unchanged and returns at most one result for each. A
// response without a results member is an error, not an empty list, because it does not
// show that anything was rejected.
func (c *Client) postList[T any](ctx context.Context, caller *Caller, addr, path, member string, limit int, list [][]byte) ([]T, error) {
	if len(list) > limit {
		return nil, fmt.Errorf("%d %s, at most %d in one call", len(list), member, limit)
	}
	for i, doc := range list {
		if err := wire.CheckJSON(doc); err != nil { // invalid JSON could alter the surrounding body
			return nil, fmt.Errorf("%s %d: %w", member, i, err)
		}
	}
	body := []byte(`{"` + member + `":[`)
	body = append(body, bytes.Join(list, []byte{','})...)
	body = append(body, "]}"...)
	var a struct {
		Results *[]T `json:"results"`
	}
	if err := c.sendRequest(ctx, caller, http.MethodPost, addr, path, body, &a); err != nil {
		return nil, err
	}
	if a.Results == nil {
		return nil, invalidResponse("no results")
	}
	got := *a.Results
	got = got[:min(len(got), len(list))]
	if texts, ok := any(got).([]string); ok {
		for i := range texts {
			texts[i] = printable(texts[i])
		}
	}
	return got, nil
}
