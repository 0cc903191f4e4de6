package wire

import (
	"strings"
	"time"
)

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
