package wire

import (
	"bytes"
	"fmt"
	"time"
)

// MaxSenders is how many keys a sender list may hold.
const MaxSenders = 1024

// SenderList is the list of sender keys that a host accepts mail from.
type SenderList struct {
	Senders   []PublicKey // in the list's order, without duplicates
	IAT       time.Time
	Canonical []byte // the signed record
	Sig       string
}

type senderRecord struct {
	V          int      `json:"v"`
	Type       string   `json:"type"`
	HostPubkey string   `json:"host_pubkey"`
	Senders    []string `json:"senders"`
	IAT        string   `json:"iat"`
}

// ParseSenderList parses a sender list and checks that target signed it. The error matches
// ErrBadSignature, or ErrMalformed if the list is invalid, belongs to another host, has
// more than MaxSenders keys or is dated more than MaxAhead after now.
func ParseSenderList(list []byte, sig string, target PublicKey, now time.Time) (SenderList, error) {
	var r senderRecord
	canonical, err := readRecord(list, &r)
	if err != nil {
		return SenderList{}, err
	}
	if r.V != 1 || r.Type != "relay-senders" || r.Senders == nil {
		return SenderList{}, malformed("not a sender list")
	}
	host, err := ParsePublicKey(r.HostPubkey)
	if err != nil || host != target {
		return SenderList{}, malformed("the list of another host")
	}
	if len(r.Senders) > MaxSenders {
		return SenderList{}, malformed("too many keys")
	}
	l := SenderList{Senders: make([]PublicKey, 0, len(r.Senders)), Canonical: canonical, Sig: sig}
	seen := make(map[PublicKey]struct{}, len(r.Senders))
	for _, s := range r.Senders {
		k, err := ParsePublicKey(s)
		if err != nil {
			return SenderList{}, malformed("a sender is not a key")
		}
		if _, dup := seen[k]; !dup {
			seen[k] = struct{}{}
			l.Senders = append(l.Senders, k)
		}
	}
	if l.IAT, err = ParseTime(r.IAT); err != nil {
		return SenderList{}, malformed("bad iat")
	}
	if l.IAT.After(now.Add(MaxAhead)) {
		return SenderList{}, malformed("iat is in the future")
	}
	if !target.Verify(canonical, sig) {
		return SenderList{}, ErrBadSignature
	}
	return l, nil
}

// MakeSenderList signs the list of senders that the host with this key accepts.
func MakeSenderList(key PrivateKey, senders []PublicKey, iat time.Time) (list []byte, sig string) {
	keys := make([][]byte, len(senders))
	for i, s := range senders {
		keys[i] = quote(s.String())
	}
	list = fmt.Appendf(nil, `{"host_pubkey":"%s","iat":"%s","senders":[%s],"type":"relay-senders","v":1}`,
		key.Public(), FormatTime(iat), bytes.Join(keys, []byte(",")))
	return list, key.Sign(list)
}
