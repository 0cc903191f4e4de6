package client

import (
	"context"
	"encoding/json/jsontext"
	"math"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Info returns the relay's identity and limits. If caller is not nil and the relay knows
// it, the result includes You. Info returns ErrBadResponse if You has another host's key.
func (c *Client) Info(ctx context.Context, caller *Caller) (Info, error) {
	return c.fetchInfo(ctx, caller, "")
}

func (c *Client) fetchInfo(ctx context.Context, caller *Caller, usedURL string) (Info, error) {
	q := request{operation: "relay info", method: "GET", target: "/v2/relay/info", caller: caller, usedURL: usedURL, maxBytes: maxSmallResponse}
	return c.fetch(ctx, q, func(body []byte) (Info, error) { return parseInfo(body, caller) })
}

type youResponse struct {
	Host         *string        `json:"host"`
	Pubkey       *string        `json:"pubkey"`
	HeadSeq      *int64         `json:"head_seq"`
	AckedThrough *int64         `json:"acked_through"`
	EncAd        jsontext.Value `json:"enc_ad"`
	SendersIAT   jsontext.Value `json:"senders_iat"`
}

func parseInfo(body []byte, caller *Caller) (Info, error) {
	var a struct {
		V        *int64                    `json:"v"`
		Pubkey   *string                   `json:"relay_pubkey"`
		Epoch    *string                   `json:"epoch"`
		Version  *string                   `json:"version"`
		Limits   map[string]jsontext.Value `json:"limits"`
		You      *youResponse              `json:"you"`
		Features any                       `json:"features"`
		Move     jsontext.Value            `json:"move"`
		PushRate jsontext.Value            `json:"pushes_per_minute"`
		Issuer   jsontext.Value            `json:"issuer"`
		Tag      jsontext.Value            `json:"info_tag"`
		StartID  jsontext.Value            `json:"start_id"`
		Stream   jsontext.Value            `json:"max_stream_s"`
	}
	if err := decode(body, &a); err != nil {
		return Info{}, err
	}
	if a.V == nil || *a.V != 2 || a.Pubkey == nil || !isLabel(a.Epoch) || a.Version == nil || a.Limits == nil {
		return Info{}, errMembers
	}
	key, err := wire.ParsePublicKey(*a.Pubkey)
	if err != nil {
		return Info{}, badResponse("relay_pubkey is not a key")
	}
	in := Info{RelayKey: key, Epoch: *a.Epoch, Version: printable(*a.Version), Limits: parseLimits(a.Limits), Served: map[string]int64{}, Move: a.Move}
	in.Issuer, in.Tag = printable(JSONString(a.Issuer)), JSONString(a.Tag)
	features, _ := a.Features.([]any) // any other value advertises nothing
	in.Features = Features{
		Rotations: slices.Contains(features, "rotations"),
		Redeliver: slices.Contains(features, "redeliver"),
		Jobs:      slices.Contains(features, "jobs"),
	}
	for name, v := range a.Limits {
		if n, ok := jsonInteger(v); ok {
			in.Served[name] = n
		}
	}
	if n, ok := jsonInteger(a.PushRate); ok && n > 0 {
		in.PushesPerMinute = int(min(n, math.MaxInt32))
	}
	in.StartID = jsonTag(a.StartID)
	if n, ok := jsonInteger(a.Stream); ok && n > 0 {
		in.MaxStream = time.Duration(min(n, int64(maxStream/time.Second))) * time.Second
	}
	if a.You == nil {
		return in, nil
	}
	if caller == nil {
		return Info{}, badResponse("the you field is set for an unsigned request")
	}
	if in.You, err = a.You.parse(); err != nil {
		return Info{}, err
	}
	if in.You.Key != caller.Key.Public() {
		return Info{}, badResponse("the you field has another host's key")
	}
	return in, nil
}

func (y *youResponse) parse() (*You, error) {
	if y.Host == nil || !wire.ValidHostName(*y.Host) || y.Pubkey == nil || !validCounts(y.HeadSeq, y.AckedThrough) || y.EncAd == nil {
		return nil, errMembers
	}
	key, err := wire.ParsePublicKey(*y.Pubkey)
	if err != nil {
		return nil, badResponse("pubkey is not a key")
	}
	ad, err := parseYouAd(y.EncAd)
	you := &You{Host: *y.Host, Key: key, HeadSeq: *y.HeadSeq, AckedThrough: *y.AckedThrough, Ad: ad}
	if iat, invalid := wire.ParseTime(JSONString(y.SendersIAT)); invalid == nil { // without it, the host only publishes its list again
		you.SendersIAT = iat
	}
	return you, err
}

func parseYouAd(v jsontext.Value) (*YouAd, error) {
	var a *struct {
		EncPub *string `json:"enc_pub"`
		Exp    *string `json:"exp"`
		V1     *string `json:"v1"`
	}
	if err := decode(v, &a); err != nil || a == nil {
		return nil, err
	}
	for _, key := range []*string{a.EncPub, a.V1} {
		if key == nil {
			continue
		}
		if _, err := wire.ParseEncPublicKey(*key); err != nil {
			return nil, badResponse("enc_ad contains an invalid key")
		}
	}
	var exp time.Time
	if a.EncPub != nil {
		if a.Exp == nil {
			return nil, errMembers
		}
		var err error
		if exp, err = wire.ParseTime(*a.Exp); err != nil {
			return nil, badResponse("enc_ad has an invalid expiry time")
		}
	}
	return &YouAd{EncPub: stringOrEmpty(a.EncPub), Exp: exp, V1: stringOrEmpty(a.V1)}, nil
}

// parseLimits reads the limits that a host uses. It clamps them, so that a relay cannot
// make a host wait forever, divide by zero or hold a huge batch.
func parseLimits(m map[string]jsontext.Value) Limits {
	at := func(name string, lower, upper, def int64) int64 {
		n, ok := jsonInteger(m[name])
		if !ok || n < lower {
			return def
		}
		return min(n, upper)
	}
	l := Limits{
		MaxItemBytes:  at("max_item_bytes", 1, maxItem, 512<<10),
		MaxBatch:      int(at("max_batch", 1, maxBatch, 200)),
		MaxPull:       int(at("max_pull", 1, maxPull, 500)),
		MaxPullBytes:  at("max_pull_bytes", 1, 64<<20, 8<<20),
		RetentionDays: int(max(0, at("retention_days", -maxInteger, math.MaxInt32, 14))),
		MaxWaitS:      int(at("max_wait_s", 0, int64(maxWait/time.Second), 0)),
	}
	// If the relay's pages could exceed this client's size limit, request fewer items per page.
	const upper = maxPageResponse / 4 * 3
	if l.MaxPullBytes+l.MaxItemBytes > upper {
		l.MaxPull = int(min(int64(l.MaxPull), upper/l.MaxItemBytes))
	}
	return l
}
