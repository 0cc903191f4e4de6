package client

import (
	"context"
	"encoding/json/jsontext"
	"net/url"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// PublishSenders publishes the caller's signed list of the hosts that it accepts mail from.
func (c *Client) PublishSenders(ctx context.Context, caller Caller, list []byte, sig string) error {
	return c.publishRecord(ctx, caller, "publish the sender list", "/v2/relay/senders", "list", list, sig)
}

// PublishEncAd publishes the caller's encryption key as a signed advertisement.
func (c *Client) PublishEncAd(ctx context.Context, caller Caller, ad []byte, sig string) error {
	return c.publishRecord(ctx, caller, "publish the encryption key", "/v2/relay/enc-key", "ad", ad, sig)
}

// PublishEncKeyV1 publishes the caller's encryption key for v1 senders.
func (c *Client) PublishEncKeyV1(ctx context.Context, caller Caller, pub wire.EncPublicKey, sig string) error {
	return c.publishRecord(ctx, caller, "publish the v1 encryption key", "/v1/relay/enc-key", "enc_pub", wire.AppendString(nil, pub.String()), sig)
}

// publishRecord sends {member: record, "sig": sig}. The record is sent unchanged, so that
// its signature stays valid.
func (c *Client) publishRecord(ctx context.Context, caller Caller, what, target, member string, record []byte, sig string) error {
	b := make([]byte, 0, len(record)+len(sig)+64)
	b = wire.AppendString(append(b, '{'), member)
	b = append(append(b, ':'), record...)
	b = wire.AppendString(append(b, `,"sig":`...), sig)
	return c.sendExpectingOK(ctx, request{operation: what, method: "POST", target: target, body: append(b, '}'), caller: &caller})
}

// EncKey looks up the encryption key of the host with the given key. The result is
// unverified, so the caller must check its signatures.
func (c *Client) EncKey(ctx context.Context, caller Caller, key wire.PublicKey) (EncKey, error) {
	return c.fetchEncKey(ctx, request{target: "/v2/relay/enc-key?pubkey=" + url.QueryEscape(key.String()), caller: &caller})
}

func (c *Client) fetchEncKey(ctx context.Context, r request) (EncKey, error) {
	r.operation, r.method, r.maxBytes = "look up an encryption key", "GET", maxSmallResponse
	return c.fetch(ctx, r, parseEncKey)
}

func parseEncKey(body []byte) (EncKey, error) {
	var a struct {
		Host    *string        `json:"host"`
		HostKey *string        `json:"host_pubkey"`
		EncPub  *string        `json:"enc_pub"`
		Sig     string         `json:"sig"`
		Ad      jsontext.Value `json:"ad"`
		AdSig   string         `json:"ad_sig"`
	}
	if err := decode(body, &a); err != nil {
		return EncKey{}, err
	}
	if a.Host == nil || a.HostKey == nil || a.EncPub == nil {
		return EncKey{}, errMembers
	}
	return EncKey{
		Host: *a.Host, HostKey: *a.HostKey, EncPub: *a.EncPub, Sig: a.Sig, Ad: valueOrNil(a.Ad), AdSig: a.AdSig,
	}, nil
}
