package wire

import (
	"fmt"
	"time"
)

// Theft is a relay's statement that the host that has or had a key was revoked as stolen.
type Theft struct {
	Key       PublicKey
	RevokedAt time.Time // tells one report about a host from another
}

const theftsType = "relay-thefts"

// SignThefts returns a report of thefts and its signature as a JSON object.
func SignThefts(thefts []Theft, relay PrivateKey) []byte {
	record := []byte(`{"hosts":[`)
	for i, theft := range thefts {
		if i > 0 {
			record = append(record, ',')
		}
		record = fmt.Appendf(record, `{"host_pubkey":"%s","revoked_at":"%s"}`, theft.Key, FormatTime(theft.RevokedAt))
	}
	record = fmt.Appendf(record, `],"type":"%s","v":1}`, theftsType)
	return fmt.Appendf(nil, `{"record":%s,"sig":"%s"}`, record, relay.Sign(record))
}

// ParseThefts checks the result of SignThefts against the relay's key. An error matches
// ErrMalformed or ErrBadSignature.
func ParseThefts(raw []byte, relay PublicKey) ([]Theft, error) {
	var r struct {
		V     int    `json:"v"`
		Type  string `json:"type"`
		Hosts []struct {
			Key       PublicKey `json:"host_pubkey"`
			RevokedAt string    `json:"revoked_at"`
		} `json:"hosts"`
	}
	canonical, sig, err := readSigned(raw, &r)
	if err != nil {
		return nil, err
	}
	if r.V != 1 || r.Type != theftsType {
		return nil, malformed("wrong type or version")
	}
	thefts := make([]Theft, len(r.Hosts))
	for i, h := range r.Hosts {
		at, err := ParseTime(h.RevokedAt)
		if err != nil || h.Key.IsZero() {
			return nil, malformed("a host lacks its key or time")
		}
		thefts[i] = Theft{h.Key, at}
	}
	if !relay.Verify(canonical, sig) {
		return nil, ErrBadSignature
	}
	return thefts, nil
}
