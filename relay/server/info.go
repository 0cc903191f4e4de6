package server

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// handleInfo describes the relay to any client, and adds the caller's own state if the
// request is validly signed. A request with an invalid signature is treated as unsigned.
func (c *call) handleInfo() error {
	if len(c.r.Header["X-Mbx-Sig"]) > 0 {
		if err := c.authenticate((*relay.Relay).Candidates); err != nil && !isRefusal(err) {
			return err
		}
	}
	in, err := c.readInfo()
	if err != nil {
		return err
	}
	if in.Move != nil && c.authenticated {
		c.relay.RecordURL(c.ctx, c.caller, in.Move, c.usedURL())
	}
	if c.authenticated {
		c.conn.ExpectMore()
	}
	return c.sendMarshalled(marshalInfo(in))
}

// isRefusal reports whether err is the client's fault rather than a failure of the relay.
func isRefusal(err error) bool {
	if httpErr, ok := errors.AsType[*httpError](err); ok {
		return httpErr.status < 500
	}
	var e *relay.Error
	return errors.As(err, &e) && e.Kind != relay.Unavailable
}

// infoResponse is the body of GET /v2/relay/info.
type infoResponse struct {
	V        int          `json:"v"`
	Key      string       `json:"relay_pubkey"`
	Epoch    string       `json:"epoch"`
	Version  string       `json:"version"`
	Limits   servedLimits `json:"limits"`
	Features []string     `json:"features"`
	// This is outside Limits, because released versions of agentmbx bench refuse a load over any of those.
	PushesPerMinute int64          `json:"pushes_per_minute"`
	Issuer          string         `json:"issuer,omitzero"`
	Move            jsontext.Value `json:"move,omitzero"`
	Tag             string         `json:"info_tag,omitzero"`
	StartID         string         `json:"start_id,omitzero"`
	MaxStreamS      int64          `json:"max_stream_s,omitzero"`
	You             *callerInfo    `json:"you,omitzero"`
}

type callerInfo struct {
	Host         string      `json:"host"`
	Key          string      `json:"pubkey"`
	HeadSeq      int64       `json:"head_seq"`
	AckedThrough int64       `json:"acked_through"`
	Ad           *encKeyInfo `json:"enc_ad"`
	SendersIAT   string      `json:"senders_iat,omitzero"`
}

// encKeyInfo has null for a key that the host has not published.
type encKeyInfo struct {
	EncPub *string `json:"enc_pub"`
	Exp    *string `json:"exp"`
	V1     *string `json:"v1"`
}

func marshalInfo(in relay.Info) ([]byte, error) {
	r := infoResponse{V: 2, Key: in.Key.String(), Epoch: in.Epoch, Version: in.Version,
		Limits: relay.LimitFields(&in.Limits), PushesPerMinute: in.Limits.PushesPerMinute, Issuer: in.Issuer, Tag: in.Tag,
		StartID: in.StartID, MaxStreamS: in.Limits.StreamSeconds(), Features: []string{"rotations", "redeliver", "jobs"}}
	if in.Move != nil {
		r.Move = in.Move.Signed
	}
	if y := in.You; y != nil {
		r.You = &callerInfo{Host: y.Host, Key: y.Key.String(), HeadSeq: y.HeadSeq, AckedThrough: y.AckedThrough, Ad: newEncKeyInfo(y.Ad)}
		if !y.SendersIAT.IsZero() {
			r.You.SendersIAT = wire.FormatTime(y.SendersIAT)
		}
	}
	return json.Marshal(r, jsontext.AllowInvalidUTF8(true))
}

func newEncKeyInfo(ad *relay.EncKeyInfo) *encKeyInfo {
	if ad == nil {
		return nil
	}
	var info encKeyInfo
	if ad.EncPub != "" {
		exp := wire.FormatTime(ad.Exp)
		info.EncPub, info.Exp = &ad.EncPub, &exp
	}
	if ad.V1 != "" {
		info.V1 = &ad.V1
	}
	return &info
}

// servedLimits encodes the limits that hosts may see as an object, in the order of their declaration.
type servedLimits []relay.LimitField

func (l servedLimits) MarshalJSONTo(enc *jsontext.Encoder) error {
	tokens := []jsontext.Token{jsontext.BeginObject}
	for _, f := range l {
		if f.Served {
			tokens = append(tokens, jsontext.String(f.Name), jsontext.Int(*f.Value))
		}
	}
	for _, token := range append(tokens, jsontext.EndObject) {
		if err := enc.WriteToken(token); err != nil {
			return err
		}
	}
	return nil
}
