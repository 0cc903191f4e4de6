package wire

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/oasisprotocol/curve25519-voi/primitives/ed25519"
)

// Errors of the key parsers. They never quote the input.
var (
	ErrBadKey         = errors.New("not a key: expected 44 characters of base64")
	ErrBadFingerprint = errors.New("not a fingerprint: expected 16 hex digits")
)

// PublicKey is the Ed25519 public key that identifies a host or a relay.
type PublicKey [32]byte

// ParsePublicKey parses a key in canonical base64, which has 44 characters. It returns
// ErrBadKey for anything else.
func ParsePublicKey(s string) (PublicKey, error) {
	var k PublicKey
	if !decode32((*[32]byte)(&k), s) {
		return PublicKey{}, ErrBadKey
	}
	return k, nil
}

// String returns the key in canonical base64.
func (k PublicKey) String() string { return base64.StdEncoding.EncodeToString(k[:]) }

// IsZero reports whether k is the zero value.
func (k PublicKey) IsZero() bool { return k == PublicKey{} }

// MarshalText encodes the key as String does.
func (k PublicKey) MarshalText() ([]byte, error) { return []byte(k.String()), nil }

// UnmarshalText accepts what ParsePublicKey accepts.
func (k *PublicKey) UnmarshalText(b []byte) error {
	p, err := ParsePublicKey(string(b))
	if err == nil {
		*k = p
	}
	return err
}

// Fingerprint returns a short form for users to compare: the first 16 hex digits of the
// key's SHA-256, in groups of four.
func (k PublicKey) Fingerprint() string {
	sum := sha256.Sum256(k[:])
	return groupFingerprint(hex.EncodeToString(sum[:8]))
}

// Thumbprint returns the RFC 7638 thumbprint of the key as an OKP/Ed25519 JWK. An account
// token has it in its jkt claim.
func (k PublicKey) Thumbprint() string {
	jwk := `{"crv":"Ed25519","kty":"OKP","x":"` + base64.RawURLEncoding.EncodeToString(k[:]) + `"}`
	sum := sha256.Sum256([]byte(jwk))
	return base64.RawURLEncoding.EncodeToString(sum[:])
}

// Verify reports whether sig is this key's signature of msg, in canonical base64.
func (k PublicKey) Verify(msg []byte, sig string) bool {
	b, ok := decodeSignature(sig)
	return ok && ed25519.VerifyWithOptions(k[:], msg, b, asStandardLibrary)
}

func decodeSignature(sig string) (_ []byte, ok bool) {
	if len(sig) != 88 {
		return nil, false
	}
	b, err := DecodeBase64(sig)
	return b, err == nil && len(b) == ed25519.SignatureSize
}

// asStandardLibrary accepts exactly the signatures that crypto/ed25519 accepts.
var asStandardLibrary = &ed25519.Options{Verify: ed25519.VerifyOptionsStdLib}

// ParseFingerprint normalises a typed fingerprint to the form that Fingerprint returns. It
// ignores case, dashes, colons and spaces, and returns ErrBadFingerprint for invalid input.
func ParseFingerprint(s string) (string, error) {
	if len(s) > 64 {
		return "", ErrBadFingerprint
	}
	digits := strings.NewReplacer("-", "", ":", "", " ", "").Replace(strings.ToLower(strings.TrimSpace(s)))
	if len(digits) != 16 {
		return "", ErrBadFingerprint
	}
	if _, err := hex.DecodeString(digits); err != nil {
		return "", ErrBadFingerprint
	}
	return groupFingerprint(digits), nil
}

func groupFingerprint(hex16 string) string {
	return hex16[:4] + "-" + hex16[4:8] + "-" + hex16[8:12] + "-" + hex16[12:]
}

// redactedKey is printed in place of a private key.
const redactedKey = "[private key]"

// PrivateKey is an Ed25519 signing key. Only Seed reveals it. Printing, logging or encoding
// it does not, even inside another struct. Signing with the zero value panics.
type PrivateKey struct {
	// Two pointers hide the key when PrivateKey is in an unexported field. There fmt calls
	// no methods and prints the contents, following one pointer if the verb is invalid.
	s **signer
}

type signer struct {
	key ed25519.PrivateKey
	pub PublicKey
}

func newPrivateKey(seed []byte) PrivateKey {
	key := ed25519.NewKeyFromSeed(seed)
	s := &signer{key: key, pub: PublicKey(key[32:])}
	return PrivateKey{&s}
}

// ParsePrivateKey parses a 32-byte seed in base64. It returns ErrBadKey for anything else.
func ParsePrivateKey(s string) (PrivateKey, error) {
	var seed [32]byte
	if !decode32(&seed, s) {
		return PrivateKey{}, ErrBadKey
	}
	return newPrivateKey(seed[:]), nil
}

// GenerateKey makes a new signing key.
func GenerateKey() (PrivateKey, error) {
	var seed [32]byte
	if _, err := rand.Read(seed[:]); err != nil {
		return PrivateKey{}, fmt.Errorf("generate key: %w", err)
	}
	return newPrivateKey(seed[:]), nil
}

// IsZero reports whether k is the zero value.
func (k PrivateKey) IsZero() bool { return k.s == nil }

// Public returns the public key, or the zero key if k is zero.
func (k PrivateKey) Public() PublicKey {
	if k.s == nil {
		return PublicKey{}
	}
	return (*k.s).pub
}

// Sign returns the base64 signature of msg.
func (k PrivateKey) Sign(msg []byte) string {
	return base64.StdEncoding.EncodeToString(ed25519.Sign((*k.s).key, msg))
}

// Seed returns the key in the form that ParsePrivateKey reads. No other method reveals it.
func (k PrivateKey) Seed() string {
	if k.s == nil {
		return ""
	}
	return base64.StdEncoding.EncodeToString((*k.s).key.Seed())
}

// String, GoString, Format, LogValue and MarshalText never reveal the key.
func (k PrivateKey) String() string               { return redactedKey }
func (k PrivateKey) GoString() string             { return redactedKey }
func (k PrivateKey) Format(f fmt.State, _ rune)   { _, _ = f.Write([]byte(redactedKey)) }
func (k PrivateKey) LogValue() slog.Value         { return slog.StringValue(redactedKey) }
func (k PrivateKey) MarshalText() ([]byte, error) { return []byte(redactedKey), nil }

// MarshalJSON never reveals the key.
func (k PrivateKey) MarshalJSON() ([]byte, error) { return []byte(`"` + redactedKey + `"`), nil }
