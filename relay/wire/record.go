package wire

import (
	"errors"
	"fmt"
	"time"
)

// Errors that the record parsers wrap, so that callers can distinguish an invalid record
// from an invalid signature.
var (
	ErrMalformed    = errors.New("malformed record")
	ErrBadSignature = errors.New("bad signature")
)

// MaxAhead is how far a record's iat may be ahead of the reader's clock.
const MaxAhead = 5 * time.Minute

// maxSafeInteger is the largest integer that JavaScript represents exactly.
const maxSafeInteger = 1<<53 - 1

func malformed(what string) error { return fmt.Errorf("%w: %s", ErrMalformed, what) }

// readRecord decodes a record and returns its canonical form. The signature covers that
// form, including unknown members.
func readRecord(raw []byte, into any) (canonical []byte, err error) {
	canonical, err = Canonical(raw)
	if err != nil {
		return nil, malformed("not JSON")
	}
	if canonical[0] != '{' {
		return nil, malformed("not an object")
	}
	if err := Decode(canonical, into); err != nil {
		return nil, malformed("a member of another type")
	}
	return canonical, nil
}

// EnrolPayload returns the bytes that a host signs in response to an enrolment challenge.
func EnrolPayload(challenge, host string, key PublicKey, ownerFP string) []byte {
	return fmt.Appendf(nil, `{"challenge":%s,"host":%s,"owner_fp":%s,"pubkey":"%s","v":1}`, quote(challenge), quote(host), quote(ownerFP), key)
}

// EncKeyV1Payload returns the bytes that a host signs to publish its encryption key with
// the v1 protocol.
func EncKeyV1Payload(host string, encPub EncPublicKey) []byte {
	return fmt.Appendf(nil, `{"enc_pub":"%s","host":%s,"v":1}`, encPub, quote(host))
}

// quote returns s as a canonical JSON string. The record templates that use it list their
// members in sorted order, which makes the whole record canonical.
func quote(s string) []byte { return AppendString(nil, s) }
