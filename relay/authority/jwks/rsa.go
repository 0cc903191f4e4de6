package jwks

import (
	"crypto/rsa"
	"encoding/base64"
	"math"
	"math/big"
)

// Bounds of an RSA modulus. The lower is RFC 7518's; the upper limits the CPU time
// of one signature check.
const (
	minRSABits = 2048
	maxRSABits = 8192
)

// addRSAKeys adds the valid keys to usable. It skips a key that shows a private member
// or shares its ID with another RSA signing key, and returns the last such reason.
func addRSAKeys(usable map[string]publicKey, keys []jwkMembers) (skipped fetchError) {
	kidCount := map[string]int{}
	for _, k := range keys {
		kidCount[readString(k.Kid).value]++
	}
	for _, k := range keys {
		kid := readString(k.Kid).value
		if k.D != nil || k.P != nil || k.Q != nil || k.DP != nil || k.DQ != nil {
			skipped = errPrivateKey
		} else if kidCount[kid] > 1 {
			skipped = errDuplicateKid
		} else if key, ok := k.rsaKey(); ok {
			usable[kid] = key
		}
	}
	return skipped
}

// rsaKey returns the RSA key of a JWK. ok is false if the key is malformed or its
// size is out of bounds.
func (m jwkMembers) rsaKey() (_ publicKey, ok bool) {
	n, nOK := decodeInt(readString(m.N).value)
	e, eOK := decodeInt(readString(m.E).value)
	if !nOK || n.BitLen() < minRSABits || n.BitLen() > maxRSABits || n.Bit(0) == 0 ||
		!eOK || !e.IsInt64() || e.Int64() < 3 || e.Int64() > math.MaxInt32 || e.Bit(0) == 0 {
		return publicKey{}, false
	}
	key := &rsa.PublicKey{N: n, E: int(e.Int64())}
	return publicKey{algs: m.allowedAlgorithms(), key: key, sigSize: key.Size(), jwk: publicJWK{
		Kty: "RSA", Kid: readString(m.Kid).value, Alg: readString(m.Alg).value, N: encodeInt(n), E: encodeInt(e),
	}}, true
}

// decodeInt accepts leading zero bytes, which some libraries write (RFC 7518 §6.3.1.1).
func decodeInt(s string) (*big.Int, bool) {
	b, ok := decodeURL(s)
	return new(big.Int).SetBytes(b), ok
}

func encodeInt(n *big.Int) string { return base64.RawURLEncoding.EncodeToString(n.Bytes()) }
