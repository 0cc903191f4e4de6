package wire

import (
	"bytes"
	"fmt"
	"time"
)

// Lifetimes of an encryption-key advertisement.
const (
	EncAdLifetime    = 30 * 24 * time.Hour // used when publishing
	EncAdMaxLifetime = 90 * 24 * time.Hour // the longest that is accepted
)

// Reasons to reject an advertisement, in the order in which they are checked.
const (
	AdUnsigned     = "unsigned"
	AdMalformed    = "malformed"
	AdWrongPeer    = "wrong peer"
	AdBadSignature = "bad signature"
	AdNotYetValid  = "not yet valid"
	AdExpired      = "expired"
	AdTooLong      = "lifetime over the maximum"
)

// AdError says why an advertisement was refused.
type AdError struct{ Reason string }

func (e *AdError) Error() string { return "enc ad refused: " + e.Reason }

// EncAd is a host's signed advertisement of its encryption key. It expires at Exp.
type EncAd struct {
	Host      string
	HostKey   PublicKey
	EncPub    EncPublicKey
	IAT, Exp  time.Time
	Canonical []byte // the signed record
	Sig       string
}

type encAdRecord struct {
	V          int    `json:"v"`
	Type       string `json:"type"`
	Host       string `json:"host"`
	HostPubkey string `json:"host_pubkey"`
	EncPub     string `json:"enc_pub"`
	IAT        string `json:"iat"`
	Exp        string `json:"exp"`
}

// ParseEncAd parses an advertisement and checks that the host with this name and key signed
// it. Every error is an *AdError.
func ParseEncAd(ad []byte, sig string, host string, key PublicKey, now time.Time) (EncAd, error) {
	refuse := func(reason string) (EncAd, error) { return EncAd{}, &AdError{reason} }
	if trimmed := bytes.TrimSpace(ad); sig == "" || len(trimmed) == 0 || string(trimmed) == "null" {
		return refuse(AdUnsigned)
	}
	var r encAdRecord
	canonical, err := readRecord(ad, &r)
	if err != nil || r.V != 2 || r.Type != "enc-ad" || !ValidHostName(r.Host) {
		return refuse(AdMalformed)
	}
	a := EncAd{Host: r.Host, Canonical: canonical, Sig: sig}
	if a.HostKey, err = ParsePublicKey(r.HostPubkey); err != nil {
		return refuse(AdMalformed)
	}
	if a.EncPub, err = ParseEncPublicKey(r.EncPub); err != nil {
		return refuse(AdMalformed)
	}
	if a.IAT, err = ParseTime(r.IAT); err != nil {
		return refuse(AdMalformed)
	}
	if a.Exp, err = ParseTime(r.Exp); err != nil {
		return refuse(AdMalformed)
	}
	switch {
	case a.HostKey != key || FoldName(a.Host) != FoldName(host):
		return refuse(AdWrongPeer)
	case !key.Verify(canonical, sig):
		return refuse(AdBadSignature)
	case a.IAT.After(now.Add(MaxAhead)):
		return refuse(AdNotYetValid)
	case !a.Exp.After(now):
		return refuse(AdExpired)
	case a.Exp.Sub(a.IAT) > EncAdMaxLifetime:
		return refuse(AdTooLong)
	case !a.Exp.After(a.IAT):
		return refuse(AdMalformed)
	}
	return a, nil
}

// MakeEncAd signs an advertisement that is valid from iat until exp.
func MakeEncAd(key PrivateKey, host string, encPub EncPublicKey, iat, exp time.Time) (ad []byte, sig string) {
	ad = fmt.Appendf(nil, `{"enc_pub":"%s","exp":"%s","host":%s,"host_pubkey":"%s","iat":"%s","type":"enc-ad","v":2}`,
		encPub, FormatTime(exp), quote(host), key.Public(), FormatTime(iat))
	return ad, key.Sign(ad)
}
