package wire

import (
	"crypto/ecdh"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"log/slog"
)

// EncPublicKey is the X25519 public key that bodies are sealed for.
type EncPublicKey [32]byte

// ParseEncPublicKey parses a key in canonical base64. It returns ErrBadKey for anything else.
func ParseEncPublicKey(s string) (EncPublicKey, error) {
	var k EncPublicKey
	if !decode32((*[32]byte)(&k), s) {
		return EncPublicKey{}, ErrBadKey
	}
	return k, nil
}

// String returns the key in canonical base64.
func (k EncPublicKey) String() string { return base64.StdEncoding.EncodeToString(k[:]) }

// IsZero reports whether k is the zero value.
func (k EncPublicKey) IsZero() bool { return k == EncPublicKey{} }

// MarshalText encodes the key as String does.
func (k EncPublicKey) MarshalText() ([]byte, error) { return []byte(k.String()), nil }

// UnmarshalText accepts what ParseEncPublicKey accepts.
func (k *EncPublicKey) UnmarshalText(b []byte) error {
	p, err := ParseEncPublicKey(string(b))
	if err == nil {
		*k = p
	}
	return err
}

// EncPrivateKey decrypts bodies that were sealed for its public key. As with PrivateKey,
// only Seed reveals it.
type EncPrivateKey struct {
	k **ecdh.PrivateKey // two pointers, as in PrivateKey
}

// ParseEncPrivateKey parses the base64 of a 32-byte private key. It returns ErrBadKey for
// anything else.
func ParseEncPrivateKey(s string) (EncPrivateKey, error) {
	var raw [32]byte
	if !decode32(&raw, s) {
		return EncPrivateKey{}, ErrBadKey
	}
	k, err := ecdh.X25519().NewPrivateKey(raw[:])
	if err != nil {
		return EncPrivateKey{}, ErrBadKey
	}
	return EncPrivateKey{&k}, nil
}

// GenerateEncKey returns a new encryption key.
func GenerateEncKey() (EncPrivateKey, error) {
	k, err := ecdh.X25519().GenerateKey(rand.Reader)
	if err != nil {
		return EncPrivateKey{}, fmt.Errorf("generate an encryption key: %w", err)
	}
	return EncPrivateKey{&k}, nil
}

// IsZero reports whether k is the zero value.
func (k EncPrivateKey) IsZero() bool { return k.k == nil }

// Public returns the public key, or the zero key if k is zero.
func (k EncPrivateKey) Public() EncPublicKey {
	if k.k == nil {
		return EncPublicKey{}
	}
	return EncPublicKey((*k.k).PublicKey().Bytes())
}

// Seed returns the key in the form that ParseEncPrivateKey reads. No other method reveals it.
func (k EncPrivateKey) Seed() string {
	if k.k == nil {
		return ""
	}
	return base64.StdEncoding.EncodeToString((*k.k).Bytes())
}

// String, GoString, Format, LogValue and MarshalText never reveal the key.
func (k EncPrivateKey) String() string               { return redactedKey }
func (k EncPrivateKey) GoString() string             { return redactedKey }
func (k EncPrivateKey) Format(f fmt.State, _ rune)   { _, _ = f.Write([]byte(redactedKey)) }
func (k EncPrivateKey) LogValue() slog.Value         { return slog.StringValue(redactedKey) }
func (k EncPrivateKey) MarshalText() ([]byte, error) { return []byte(redactedKey), nil }

// MarshalJSON never reveals the key.
func (k EncPrivateKey) MarshalJSON() ([]byte, error) { return []byte(`"` + redactedKey + `"`), nil }
