package wire

import (
	"encoding/json/jsontext"
	"fmt"
	"time"
)

// Rotation is a host's change of keys, signed by the old key and the new one.
type Rotation struct {
	Host      string
	OldPub    PublicKey
	NewPub    PublicKey
	NewEncPub EncPublicKey
	IAT       time.Time
	Rec       []byte // canonical rec, which both signatures cover
	OldSig    string
	NewSig    string
	Doc       []byte // canonical {new_sig, old_sig, rec}, for storing and forwarding
}

type rotationDoc struct {
	Rec    jsontext.Value `json:"rec"`
	OldSig string         `json:"old_sig"`
	NewSig string         `json:"new_sig"`
}

type rotationRecord struct {
	V         int    `json:"v"`
	Type      string `json:"type"`
	Host      string `json:"host"`
	OldPub    string `json:"old_pub"`
	NewPub    string `json:"new_pub"`
	NewEncPub string `json:"new_enc_pub"`
	IAT       string `json:"iat"`
}

// ParseRotation checks a signed rotation. An error matches ErrMalformed, or
// ErrBadSignature when either of the two signatures does not verify.
func ParseRotation(doc []byte) (Rotation, error) {
	r, err := ParseUnverifiedRotation(doc)
	if err != nil {
		return Rotation{}, err
	}
	if !r.OldPub.Verify(r.Rec, r.OldSig) || !r.NewPub.Verify(r.Rec, r.NewSig) {
		return Rotation{}, ErrBadSignature
	}
	return r, nil
}

// ParseUnverifiedRotation is like [ParseRotation], but does not verify the signatures. Trust the
// result only if the same record was verified earlier.
func ParseUnverifiedRotation(doc []byte) (Rotation, error) {
	var d rotationDoc
	if Decode(doc, &d) != nil {
		return Rotation{}, malformed("not a rotation")
	}
	if d.Rec == nil {
		return Rotation{}, malformed("no rec")
	}
	var rec rotationRecord
	canonical, err := readRecord(d.Rec, &rec)
	if err != nil {
		return Rotation{}, err
	}
	if rec.V != 1 || rec.Type != "host-rotation" {
		return Rotation{}, malformed("not a rotation")
	}
	if !ValidHostName(rec.Host) {
		return Rotation{}, malformed("bad host name")
	}
	r := Rotation{Host: rec.Host, Rec: canonical, OldSig: d.OldSig, NewSig: d.NewSig}
	if r.OldPub, err = ParsePublicKey(rec.OldPub); err != nil {
		return Rotation{}, malformed("bad old_pub")
	}
	if r.NewPub, err = ParsePublicKey(rec.NewPub); err != nil {
		return Rotation{}, malformed("bad new_pub")
	}
	if r.NewEncPub, err = ParseEncPublicKey(rec.NewEncPub); err != nil {
		return Rotation{}, malformed("bad new_enc_pub")
	}
	if r.OldPub == r.NewPub {
		return Rotation{}, malformed("both keys are one")
	}
	if r.IAT, err = ParseTime(rec.IAT); err != nil {
		return Rotation{}, malformed("bad iat")
	}
	r.Doc = encodeRotation(canonical, d.OldSig, d.NewSig)
	return r, nil
}

// MakeRotation returns a rotation from oldKey to newKey, signed by both.
func MakeRotation(oldKey, newKey PrivateKey, host string, newEnc EncPublicKey, iat time.Time) (doc []byte) {
	rec := fmt.Appendf(nil, `{"host":%s,"iat":"%s","new_enc_pub":"%s","new_pub":"%s","old_pub":"%s","type":"host-rotation","v":1}`,
		quote(host), FormatTime(iat), newEnc, newKey.Public(), oldKey.Public())
	return encodeRotation(rec, oldKey.Sign(rec), newKey.Sign(rec))
}

func encodeRotation(rec []byte, oldSig, newSig string) []byte {
	return fmt.Appendf(nil, `{"new_sig":%s,"old_sig":%s,"rec":%s}`, quote(newSig), quote(oldSig), rec)
}

// Reasons of a rotation's 404 NOT_ENROLLED, which give the state of its old key. An
// enrolment's 403 REVOKED has one of the last two. Relays before 0.9.0 send none.
const (
	ReasonKeyUnknown      = "KEY_UNKNOWN"      // the key never enrolled, or was forgotten
	ReasonRotationApplied = "ROTATION_APPLIED" // this rotation was applied earlier
	ReasonKeyRotated      = "KEY_ROTATED"      // the key was rotated to another key
	ReasonKeyRevoked      = "KEY_REVOKED"      // the key was revoked and has no successor
)
