package server

import (
	"cmp"
	"encoding/json"
	"net/http"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (c *call) handlePutSenders() error {
	var q struct {
		List json.RawMessage `json:"list"`
		Sig  json.RawMessage `json:"sig"`
	}
	if err := c.decodeBody(&q); err != nil {
		return err
	}
	sig, ok := stringField(q.Sig)
	if !ok {
		return errSigType
	}
	return c.sendOK(c.relay.PutSenders(c.ctx, c.caller, q.List, sig))
}

func (c *call) handlePutEncAd() error {
	var q struct {
		Ad  json.RawMessage `json:"ad"`
		Sig json.RawMessage `json:"sig"`
	}
	if err := c.decodeBody(&q); err != nil {
		return err
	}
	return c.sendOK(c.relay.PutEncAd(c.ctx, c.caller, q.Ad, stringOrEmpty(q.Sig)))
}

func (c *call) handlePutEncKey() error {
	var q struct {
		EncPub json.RawMessage `json:"enc_pub"`
		Sig    json.RawMessage `json:"sig"`
	}
	if err := c.decodeBody(&q); err != nil {
		return err
	}
	sig, ok := stringField(q.Sig)
	if !ok {
		return errSigType
	}
	return c.sendOK(c.relay.PutEncKey(c.ctx, c.caller, stringOrEmpty(q.EncPub), sig))
}

// handleGetEncKey looks up a host's encryption keys by its public key or, if none is given,
// by its name.
func (c *call) handleGetEncKey() error {
	q, err := c.queryParams("pubkey", "host")
	if err != nil {
		return err
	}
	a, err := c.relay.EncKey(c.ctx, c.caller, q["pubkey"], q["host"])
	if err != nil {
		return err
	}
	c.sendResponse(http.StatusOK, appendEncKey(nil, a))
	return nil
}

func appendEncKey(b []byte, a relay.EncKeyResult) []byte {
	b = wire.AppendString(append(b, `{"host":`...), a.Host)
	b = wire.AppendString(append(b, `,"host_pubkey":`...), a.HostKey.String())
	b = wire.AppendString(append(b, `,"enc_pub":`...), cmp.Or(a.V1.EncPub, a.AdKey))
	if a.V1.EncPub != "" {
		b = wire.AppendString(append(b, `,"sig":`...), a.V1.Sig)
	}
	if a.Ad != nil {
		b = append(append(b, `,"ad":`...), a.Ad.Record...)
		b = wire.AppendString(append(b, `,"ad_sig":`...), a.Ad.Sig)
	}
	return append(b, '}')
}
