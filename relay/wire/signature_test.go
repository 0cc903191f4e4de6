package wire_test

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/sha512"
	"math/big"
	"slices"
	"testing"

	"github.com/oasisprotocol/curve25519-voi/curve"
	"github.com/oasisprotocol/curve25519-voi/curve/scalar"
	voi "github.com/oasisprotocol/curve25519-voi/primitives/ed25519"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// verifyBoth returns the verdict of crypto/ed25519 and fails if Verify disagrees.
func verifyBoth(t testing.TB, key wire.PublicKey, msg, sig []byte) bool {
	t.Helper()
	want := ed25519.Verify(key[:], msg, sig)
	if got := key.Verify(msg, wire.EncodeBase64(sig)); got != want {
		t.Fatalf("key %x, message %x, signature %x: got %v; crypto/ed25519 returns %v", key[:], msg, sig, got, want)
	}
	return want
}

// signBoth fails unless both libraries derive the same key and signature from seed.
func signBoth(t testing.TB, seed [32]byte, msg []byte) (wire.PublicKey, []byte) {
	t.Helper()
	key, err := wire.ParsePrivateKey(wire.EncodeBase64(seed[:]))
	if err != nil {
		t.Fatal(err)
	}
	std := ed25519.NewKeyFromSeed(seed[:])
	sig := ed25519.Sign(std, msg)
	if key.Public() != wire.PublicKey(std[32:]) || key.Seed() != wire.EncodeBase64(seed[:]) || key.Sign(msg) != wire.EncodeBase64(sig) {
		t.Fatalf("seed %x, message %x: the key or signature differs from that of crypto/ed25519", seed, msg)
	}
	if !verifyBoth(t, key.Public(), msg, sig) {
		t.Fatalf("seed %x, message %x: a valid signature was rejected", seed, msg)
	}
	return key.Public(), sig
}

// testPoint is an encoding of [secret]B plus a point of small order, or of no point.
type testPoint struct {
	kind    string
	encoded [32]byte
	secret  *scalar.Scalar
}

func hashToScalar(parts ...[]byte) *scalar.Scalar {
	sum := sha512.Sum512(bytes.Join(parts, nil))
	s, _ := scalar.NewFromBytesModOrderWide(sum[:]) // fails only for another length
	return s
}

// testPoints returns every encoding of every small-order point, a prime-order point
// plus each of those, and some encodings that are not on the curve.
func testPoints(name string) (points []testPoint) {
	zero, secret := scalar.New(), hashToScalar([]byte(name))
	prime := curve.NewEdwardsPoint().MulBasepoint(curve.ED25519_BASEPOINT_TABLE, secret)
	encode := func(p *curve.EdwardsPoint) [32]byte { return *curve.NewCompressedEdwardsY().SetEdwardsPoint(p) }
	for _, torsion := range curve.EIGHT_TORSION {
		kind := "mixed-order"
		if torsion.IsIdentity() {
			kind = "prime-order"
		}
		points = append(points,
			testPoint{"small-order", encode(torsion), zero}, // one of them is the zero key
			testPoint{kind, encode(curve.NewEdwardsPoint().Add(prime, torsion)), secret})
	}
	// nearP encodes y = 2^255 - 19 + offset.
	nearP := func(offset int, sign byte) [32]byte {
		b := [32]byte(bytes.Repeat([]byte{0xff}, 32))
		b[0], b[31] = byte(0xed+offset), 0x7f|sign
		return b
	}
	for _, b := range [][32]byte{
		{0: 1, 31: 0x80}, nearP(-1, 0x80), // x = -0
		nearP(0, 0), nearP(0, 0x80), nearP(1, 0), nearP(1, 0x80), // y >= p
	} {
		points = append(points, testPoint{"non-canonical", b, zero})
	}
	return append(points, testPoint{"invalid", [32]byte{2}, zero}, testPoint{"invalid", nearP(2, 0), zero})
}

// signWith returns a signature that is valid if small-order components are ignored.
func signWith(a, r testPoint, msg []byte) []byte {
	s := hashToScalar(r.encoded[:], a.encoded[:], msg)
	encoded, _ := s.Add(s.Mul(s, a.secret), r.secret).MarshalBinary() // never fails
	return append(r.encoded[:], encoded...)
}

// addOrder returns sig with n times the group order L added to S.
func addOrder(sig []byte, n int64) []byte {
	order, _ := new(big.Int).SetString("1000000000000000000000000000000014def9dea2f79cd65812631a5cf5d3ed", 16)
	out := bytes.Clone(sig)
	s := out[32:]
	slices.Reverse(s)
	order.Mul(order, big.NewInt(n)).Add(order, new(big.Int).SetBytes(s)).FillBytes(s)
	slices.Reverse(s)
	return out
}

func TestVerifyMatchesStandardLibraryOnUnusualPoints(t *testing.T) {
	cofactored := &voi.Options{Verify: voi.VerifyOptionsZIP_215}
	seen := map[string]bool{}
	nonces := testPoints("R")
	for _, a := range testPoints("A") {
		for _, r := range nonces {
			for _, msg := range [][]byte{nil, []byte("a"), []byte("b")} {
				sig, verdict := signWith(a, r, msg), "rejected"
				if verifyBoth(t, a.encoded, msg, sig) {
					verdict = "accepted"
					if verifyBoth(t, a.encoded, msg, addOrder(sig, 1)) { // S = L if both have small order
						t.Errorf("%s A, %s R: S + L was accepted", a.kind, r.kind)
					}
				} else if voi.VerifyWithOptions(a.encoded[:], msg, sig, cofactored) {
					verdict = "valid only with the cofactor"
				}
				seen[a.kind+" A "+verdict], seen[r.kind+" R "+verdict] = true, true
				if a.encoded == [32]byte{} {
					seen["zero key "+verdict] = true
				}
			}
		}
	}
	for outcome, want := range map[string]bool{
		"small-order A accepted": true, "small-order A valid only with the cofactor": true,
		"small-order R accepted": true, "small-order R valid only with the cofactor": true,
		"mixed-order A accepted": true, "mixed-order A valid only with the cofactor": true,
		"mixed-order R accepted": true, "mixed-order R valid only with the cofactor": true,
		"non-canonical A accepted": true, "non-canonical A valid only with the cofactor": true,
		"non-canonical R accepted": false, "non-canonical R valid only with the cofactor": true,
		"zero key accepted": true, "zero key valid only with the cofactor": true,
		"invalid A accepted": false, "invalid A valid only with the cofactor": false,
		"invalid R accepted": false, "invalid R valid only with the cofactor": false,
	} {
		if seen[outcome] != want {
			t.Errorf("%s: got %v; want %v", outcome, seen[outcome], want)
		}
	}
}

func TestVerifyMatchesStandardLibraryOnChangedSignatures(t *testing.T) {
	key, sig := signBoth(t, [32]byte{1}, nil)
	changed := [][]byte{nil, sig[:63], append(bytes.Clone(sig), 0)}
	for n := range int64(14) { // reaches the three high bits of S
		changed = append(changed, addOrder(sig, n+1))
	}
	for bit := range 8 * len(sig) {
		flipped := bytes.Clone(sig)
		flipped[bit/8] ^= 1 << (bit % 8)
		changed = append(changed, flipped)
	}
	for _, sig := range changed {
		if verifyBoth(t, key, nil, sig) {
			t.Errorf("the changed signature %x was accepted", sig)
		}
	}
}

func TestSignMatchesStandardLibrary(t *testing.T) {
	signBoth(t, [32]byte{}, nil)
	signBoth(t, [32]byte(bytes.Repeat([]byte{0xff}, 32)), make([]byte, 1<<16))
	for n := range 200 {
		msg := bytes.Repeat([]byte{byte(n)}, n)
		signBoth(t, sha256.Sum256(msg), msg)
	}
}

// FuzzEd25519 compares both libraries on raw input, on the key as a seed, and on a
// signature of the message with two of testPoints.
func FuzzEd25519(f *testing.F) {
	keys, nonces := testPoints("A"), testPoints("R")
	for i, a := range keys {
		f.Add(a.encoded[:], []byte{}, signWith(a, nonces[i], nil), uint(i), uint(i+1))
	}
	f.Fuzz(func(t *testing.T, rawKey, msg, sig []byte, i, j uint) {
		var key [32]byte
		copy(key[:], rawKey)
		verifyBoth(t, key, msg, sig)
		signBoth(t, key, msg)
		a, r := keys[i%uint(len(keys))], nonces[j%uint(len(nonces))]
		verifyBoth(t, a.encoded, msg, signWith(a, r, msg))
	})
}
