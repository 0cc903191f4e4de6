package server

import (
	"errors"
	"net/http"
	"strings"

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
	c.sendResponse(http.StatusOK, appendInfo(make([]byte, 0, 1024), in))
	return nil
}

// isRefusal reports whether err is the client's fault rather than a failure of the relay.
func isRefusal(err error) bool {
	if httpErr, ok := errors.AsType[*httpError](err); ok {
		return httpErr.status < 500
	}
	var e *relay.Error
	return errors.As(err, &e) && e.Kind != relay.Unavailable
}

func appendInfo(b []byte, in relay.Info) []byte {
	b = wire.AppendString(append(b, `{"v":2,"relay_pubkey":`...), in.Key.String())
	b = wire.AppendString(append(b, `,"epoch":`...), in.Epoch)
	b = wire.AppendString(append(b, `,"version":`...), in.Version)
	b = append(b, `,"limits":`...)
	sep := byte('{')
	for _, f := range relay.LimitFields(&in.Limits) {
		if f.Served {
			b = append(wire.AppendString(append(b, sep), f.Name), ':')
			b, sep = appendInt(b, *f.Value), ','
		}
	}
	b = appendFeatures(append(b, `},"features":`...), in.Features)
	// This is outside limits, because released versions of agentmbx bench refuse a load over any of those.
	b = appendInt(append(b, `,"pushes_per_minute":`...), in.Limits.PushesPerMinute)
	if in.Move != nil {
		b = append(append(b, `,"move":`...), in.Move.Signed...)
	}
	if in.You != nil {
		b = appendYou(append(b, `,"you":`...), in.You)
	}
	return append(b, '}')
}

func appendFeatures(b []byte, f relay.Features) []byte {
	var names []string
	if f.Rotations {
		names = append(names, `"rotations"`)
	}
	if f.Redeliver {
		names = append(names, `"redeliver"`)
	}
	return append(b, "["+strings.Join(names, ",")+"]"...)
}

func appendYou(b []byte, y *relay.You) []byte {
	b = wire.AppendString(append(b, `{"host":`...), y.Host)
	b = wire.AppendString(append(b, `,"pubkey":`...), y.Key.String())
	b = appendInt(append(b, `,"head_seq":`...), y.HeadSeq)
	b = appendInt(append(b, `,"acked_through":`...), y.AckedThrough)
	b = append(b, `,"enc_ad":`...)
	if y.Ad == nil {
		return append(b, `null}`...)
	}
	exp := ""
	if y.Ad.EncPub != "" {
		exp = wire.FormatTime(y.Ad.Exp)
	}
	b = appendOrNull(append(b, `{"enc_pub":`...), y.Ad.EncPub)
	b = appendOrNull(append(b, `,"exp":`...), exp)
	b = appendOrNull(append(b, `,"v1":`...), y.Ad.V1)
	return append(b, `}}`...)
}

func appendOrNull(b []byte, s string) []byte {
	if s == "" {
		return append(b, `null`...)
	}
	return wire.AppendString(b, s)
}
