package jwks_test

import (
	"crypto/rsa"
	"math/big"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/agentmbx/agentmbx/relay/authority/jwks/jwkstest"
)

// rsaKeys returns an RS256 and a PS256 key. They are shared because making one is slow.
var rsaKeys = sync.OnceValues(func() (rs, ps jwkstest.Key) {
	return jwkstest.NewKey("RS256", "rs-1"), jwkstest.NewKey("PS256", "ps-1")
})

// withAlg returns the same key, signing with another algorithm.
func withAlg(k jwkstest.Key, alg string) jwkstest.Key {
	k.Alg = alg
	return k
}

// modulus returns an odd number of the given bit length, as a JWK member.
func modulus(bits int) string {
	return jwkstest.B64(new(big.Int).SetBit(big.NewInt(1), bits-1, 1).Bytes())
}

func TestRSAKeyIsBoundToItsAlgorithm(t *testing.T) {
	rs, ps := rsaKeys()
	either := rs
	either.Kid = "no-alg"
	r := newRig(t)
	r.issuer.Serve(setOf(r.ed.JWK(), rs.JWK(), ps.JWK(), jwkWith(either, obj{"alg": nil})))
	r.refresh()
	r.issuer.Serve(jwkstest.Status(503))
	for _, when := range []string{"fetched", "saved"} {
		r.wantCode(when+": RS256", rs, "")
		r.wantCode(when+": PS256", ps, "")
		r.wantCode(when+": PS256 with an RS256 key", withAlg(rs, "PS256"), "TOKEN_KEY")
		r.wantCode(when+": RS256 with a PS256 key", withAlg(ps, "RS256"), "TOKEN_KEY")
		r.wantCode(when+": RS256 with a key without alg", either, "")
		r.wantCode(when+": PS256 with a key without alg", withAlg(either, "PS256"), "")
		for _, k := range []jwkstest.Key{rs, ps} {
			if _, code, _ := r.deny(k.DenyToken(r.issuer.URL, aud, "list-1", t0)); code != "" {
				t.Errorf("%s: deny token signed with %s: got %s; want it accepted", when, k.Alg, code)
			}
		}
		r.restart()
	}
}

func TestRSAAlgorithmConfusion(t *testing.T) {
	rs, ps := rsaKeys()
	r := newRig(t)
	r.issuer.Serve(setOf(r.ed.JWK(), r.es.JWK(), jwkWith(rs, obj{"alg": nil})))
	r.refresh()
	n := rs.Public().(*rsa.PublicKey).N.Bytes()
	altered := func(change func(sig []byte) []byte) func([]byte) []byte {
		return func(b []byte) []byte { return change(rs.SignBytes(b)) }
	}
	for _, c := range []struct {
		name, alg, kid string
		sign           func([]byte) []byte
		want           string
	}{
		{"valid", "RS256", rs.Kid, rs.SignBytes, ""},
		{"HMAC with the PEM", "HS256", rs.Kid, hmacOf(pemOf(t, rs.Public())), "TOKEN_ALG"},
		{"HMAC with the modulus", "HS256", rs.Kid, hmacOf(n), "TOKEN_ALG"},
		{"none", "none", rs.Kid, func([]byte) []byte { return nil }, "TOKEN_ALG"},
		{"another hash", "RS384", rs.Kid, rs.SignBytes, "TOKEN_ALG"},
		{"lower case", "rs256", rs.Kid, rs.SignBytes, "TOKEN_ALG"},
		{"EdDSA with an RSA key", "EdDSA", rs.Kid, rs.SignBytes, "TOKEN_KEY"},
		{"ES256 with an RSA key", "ES256", rs.Kid, rs.SignBytes, "TOKEN_KEY"},
		{"RS256 with a P-256 key", "RS256", r.es.Kid, r.es.SignBytes, "TOKEN_KEY"},
		{"PS256 with an Ed25519 key", "PS256", r.ed.Kid, r.ed.SignBytes, "TOKEN_KEY"},
		{"PKCS #1 padding called PS256", "PS256", rs.Kid, rs.SignBytes, "TOKEN_SIGNATURE"},
		{"PSS padding called RS256", "RS256", rs.Kid, withAlg(rs, "PS256").SignBytes, "TOKEN_SIGNATURE"},
		{"another key", "PS256", rs.Kid, ps.SignBytes, "TOKEN_SIGNATURE"},
		{"no signature", "RS256", rs.Kid, altered(func([]byte) []byte { return nil }), "TOKEN_SIGNATURE"},
		{"zeros", "RS256", rs.Kid, altered(func(sig []byte) []byte { return make([]byte, len(sig)) }), "TOKEN_SIGNATURE"},
		{"a leading zero", "RS256", rs.Kid, altered(func(sig []byte) []byte { return append([]byte{0}, sig...) }), "TOKEN_SIGNATURE"},
		{"the modulus", "RS256", rs.Kid, altered(func([]byte) []byte { return n }), "TOKEN_SIGNATURE"},
	} {
		token := forge(obj{"alg": c.alg, "kid": c.kid}, r.claims(), c.sign)
		if got := r.code(r.applicant(r.proof(token))); got != c.want {
			t.Errorf("%s: got %q; want %q", c.name, got, c.want)
		}
	}
}

// An RSA key that cannot be used is skipped, and the other keys still work.
func TestRSAKeysInASet(t *testing.T) {
	rs, ps := rsaKeys()
	n := rs.Public().(*rsa.PublicKey).N
	one := func(change obj) []any { return []any{jwkWith(rs, change)} }
	r := newRig(t)
	for _, c := range []struct {
		name   string
		keys   []any
		usable bool
	}{
		{"with a certificate", one(obj{"x5c": []string{"MIIC+w=="}, "x5t": "a", "x5t#S256": "b"}), true},
		{"a leading zero byte", one(obj{"n": jwkstest.B64(append([]byte{0}, n.Bytes()...))}), true},
		{"8192 bits", one(obj{"n": modulus(8192)}), true},
		{"an encryption key with the same ID", []any{jwkWith(ps, obj{"kid": rs.Kid, "use": "enc", "alg": "RSA-OAEP"}), rs.JWK()}, true},
		{"2047 bits", one(obj{"n": modulus(2047)}), false},
		{"1024 bits padded to 2048", one(obj{"n": jwkstest.B64(append(make([]byte, 128), slices.Repeat([]byte{255}, 128)...))}), false},
		{"8193 bits", one(obj{"n": modulus(8193)}), false},
		{"an even modulus", one(obj{"n": jwkstest.B64(new(big.Int).SetBit(n, 0, 0).Bytes())}), false},
		{"no modulus", one(obj{"n": nil}), false},
		{"no exponent", one(obj{"e": nil}), false},
		{"exponent 1", one(obj{"e": "AQ"}), false},
		{"an even exponent", one(obj{"e": "AQAA"}), false},
		{"an exponent of 32 bits", one(obj{"e": modulus(32)}), false},
		{"an exponent that overflows to 65537", one(obj{"e": "AQAAAAAAAQAB"}), false},
		{"for encryption", one(obj{"use": "enc", "alg": nil}), false},
		{"for RSA-OAEP", one(obj{"use": nil, "alg": "RSA-OAEP"}), false},
		{"for RS512", one(obj{"alg": "RS512"}), false},
		{"for ES256", one(obj{"alg": "ES256"}), false},
		{"for key wrapping", one(obj{"key_ops": []string{"wrapKey"}}), false},
		{"with the private exponent", one(obj{"d": "AQAB"}), false},
		{"with a prime", one(obj{"p": "AQAB"}), false},
		{"two signing keys with one ID", []any{rs.JWK(), jwkWith(ps, obj{"kid": rs.Kid})}, false},
	} {
		r.issuer.Serve(setOf(append(c.keys, r.ed.JWK())...))
		r.refresh()
		r.wantCode(c.name+": the Ed25519 key", r.ed, "")
		if got := slices.Contains(r.auth.State().Keys, rs.Kid); got != c.usable {
			t.Errorf("%s: got usable %v; want %v", c.name, got, c.usable)
		}
	}

	r.issuer.Serve(setOf(jwkWith(rs, obj{"d": "AQAB"})))
	if got := r.refreshFails(); !strings.Contains(got, "private key") {
		t.Errorf("only a private key: got %q; want that as the reason", got)
	}
}

func TestRSAKeyChangesUnderItsID(t *testing.T) {
	rs, ps := rsaKeys()
	r := newRig(t)
	r.issuer.Publish(rs)
	r.refresh()
	ps.Kid, ps.Alg = rs.Kid, rs.Alg
	r.issuer.Publish(ps)
	if detail, err := r.auth.Refresh(t.Context()); err != nil || !strings.Contains(detail, "1 changed") {
		t.Errorf("got %q, %v; want 1 changed", detail, err)
	}
	r.wantCode("the old key", rs, "TOKEN_SIGNATURE")
	r.wantCode("the new key", ps, "")
}
