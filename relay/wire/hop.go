package wire

import (
	"errors"
	"strconv"
	"strings"
	"time"
)

// Headers of a signed request, which the protocol calls a hop.
const (
	HeaderHost = "x-mbx-host"
	HeaderKey  = "x-mbx-key"
	HeaderTS   = "x-mbx-ts"
	HeaderSig  = "x-mbx-sig"
)

// HopSkew is the largest allowed difference between a signed request's time and the
// receiver's clock.
const HopSkew = 300 * time.Second

// ErrHopTime is returned if a signed request's time is malformed or outside HopSkew.
var ErrHopTime = errors.New("hop time refused")

// HopPayload returns the bytes that a host signs for a request to a relay. They are a
// canonical JSON object with method, path, ts and a body member, which joins those three
// and the request body with colons. Invalid UTF-8 in the request body becomes U+FFFD.
func HopPayload(method, path, ts string, body []byte) []byte {
	b := make([]byte, 0, HopPayloadSize(method, path, ts, body))
	b = append(b, `{"body":"`...)
	b = appendEscaped(b, []byte(method))
	b = append(b, ':')
	b = appendEscaped(b, []byte(path))
	b = append(b, ':')
	b = appendEscaped(b, []byte(ts))
	b = append(b, ':')
	b = appendEscaped(b, body)
	b = append(b, `","method":`...)
	b = AppendString(b, method)
	b = append(b, `,"path":`...)
	b = AppendString(b, path)
	b = append(b, `,"ts":`...)
	b = AppendString(b, ts)
	return append(b, '}')
}

// HopPayloadSize returns the length of HopPayload's result, so that a server can budget
// memory for it. Escaping can make it six times the size of the body.
func HopPayloadSize(method, path, ts string, body []byte) int {
	return escapedLen(body) + 2*(escapedLen([]byte(method))+escapedLen([]byte(path))+escapedLen([]byte(ts))) +
		len(`{"body":":::","method":"","path":"","ts":""}`)
}

// SignHop signs a request to a relay at the time now. path includes the query string for
// /v2/ routes, but not for /v1/ routes.
func SignHop(key PrivateKey, method, path string, body []byte, now time.Time) (ts, sig string) {
	ts = strconv.FormatInt(now.UnixMilli(), 10)
	return ts, key.Sign(HopPayload(method, path, ts, body))
}

// CheckHopTime returns ErrHopTime unless ts is a plain decimal count of Unix
// milliseconds within HopSkew of now.
func CheckHopTime(ts string, now time.Time) error {
	hasLeadingZero := len(ts) > 1 && ts[0] == '0'
	if len(ts) > 16 || !allDigits(ts) || hasLeadingZero {
		return ErrHopTime
	}
	ms, err := strconv.ParseInt(ts, 10, 64)
	if err != nil {
		return ErrHopTime
	}
	skew := ms - now.UnixMilli()
	if skew > HopSkew.Milliseconds() || skew < -HopSkew.Milliseconds() {
		return ErrHopTime
	}
	return nil
}

// LANHopPayload returns the bytes that a host signs for a request to another host on the
// LAN. They are four lines: the method, the path without its query, the time and the body's
// hash.
func LANHopPayload(method, path, ts string, body []byte) []byte {
	path, _, _ = strings.Cut(path, "?")
	return []byte(method + "\n" + path + "\n" + ts + "\n" + HashHex(body))
}

// SignLANHop signs a LAN request at the time now.
func SignLANHop(key PrivateKey, method, path string, body []byte, now time.Time) (ts, sig string) {
	ts = FormatTime(now)
	return ts, key.Sign(LANHopPayload(method, path, ts, body))
}

// VerifyLANHop reports whether key signed the request. Use CheckLANHopTime to check its time.
func VerifyLANHop(key PublicKey, sig, method, path, ts string, body []byte) bool {
	return len(sig) == 88 && key.Verify(LANHopPayload(method, path, ts, body), sig)
}

// CheckLANHopTime returns ErrHopTime unless ts is in ParseTime's format and within HopSkew of now.
func CheckLANHopTime(ts string, now time.Time) error {
	t, err := ParseTime(ts)
	if err != nil {
		return ErrHopTime
	}
	if d := t.Sub(now); d > HopSkew || d < -HopSkew {
		return ErrHopTime
	}
	return nil
}
