// Package jwkstest provides keys, tokens and a mock token issuer for tests. Its helpers
// panic on invalid input.
package jwkstest

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// JSON is a JSON object.
type JSON = map[string]any

// Key is a signing key of an issuer.
type Key struct {
	Kid string
	Alg string // EdDSA, ES256, RS256 or PS256
	ed  ed25519.PrivateKey
	ec  *ecdsa.PrivateKey
	rsa *rsa.PrivateKey
}

// NewKey generates a key for EdDSA, ES256, RS256 or PS256.
func NewKey(alg, kid string) Key {
	k := Key{Kid: kid, Alg: alg}
	switch alg {
	case "EdDSA":
		_, private, err := ed25519.GenerateKey(rand.Reader)
		k.ed = testkit.Must(private, err)
	case "ES256":
		k.ec = testkit.Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	case "RS256", "PS256":
		k.rsa = testkit.Must(rsa.GenerateKey(rand.Reader, 2048))
	default:
		panic("no key for " + alg)
	}
	return k
}

// JWK returns the public key as a JSON Web Key.
func (k Key) JWK() JSON {
	j := JSON{"kid": k.Kid, "use": "sig", "alg": k.Alg}
	if k.rsa != nil {
		j["kty"], j["n"], j["e"] = "RSA", B64(k.rsa.N.Bytes()), "AQAB"
	} else if k.ec != nil {
		point := testkit.Must(k.ec.PublicKey.Bytes())
		j["kty"], j["crv"], j["x"], j["y"] = "EC", "P-256", B64(point[1:33]), B64(point[33:])
	} else {
		j["kty"], j["crv"], j["x"] = "OKP", "Ed25519", B64(k.ed.Public().(ed25519.PublicKey))
	}
	return j
}

// Public returns the public key as a standard library type.
func (k Key) Public() any {
	if k.rsa != nil {
		return &k.rsa.PublicKey
	}
	if k.ec != nil {
		return &k.ec.PublicKey
	}
	return k.ed.Public()
}

// SignBytes returns the JWS signature of b.
func (k Key) SignBytes(b []byte) []byte {
	if k.ed != nil {
		return ed25519.Sign(k.ed, b)
	}
	sum := sha256.Sum256(b)
	if k.rsa != nil {
		var opts crypto.SignerOpts = crypto.SHA256
		if k.Alg == "PS256" {
			opts = &rsa.PSSOptions{Hash: crypto.SHA256, SaltLength: rsa.PSSSaltLengthEqualsHash}
		}
		return testkit.Must(k.rsa.Sign(rand.Reader, sum[:], opts))
	}
	r, s, err := ecdsa.Sign(rand.Reader, k.ec, sum[:])
	if err != nil {
		panic(err)
	}
	return append(r.FillBytes(make([]byte, 32)), s.FillBytes(make([]byte, 32))...)
}

// Sign returns a token. header overrides the default alg, kid and typ, and a nil value
// removes a member.
func (k Key) Sign(header, claims JSON) string {
	h := JSON{"alg": k.Alg, "kid": k.Kid, "typ": "at+jwt"}
	maps.Copy(h, header)
	maps.DeleteFunc(h, func(_ string, v any) bool { return v == nil })
	return k.SignText(Marshal(h), Marshal(claims))
}

// SignText returns a token with arbitrary bytes as its header and claims.
func (k Key) SignText(header, claims []byte) string {
	signed := B64(header) + "." + B64(claims)
	return signed + "." + B64(k.SignBytes([]byte(signed)))
}

// Set returns keys as a JSON Web Key Set.
func Set(keys ...Key) []byte {
	all := []JSON{}
	for _, k := range keys {
		all = append(all, k.JWK())
	}
	return Marshal(JSON{"keys": all})
}

// B64 encodes b as base64url without padding.
func B64(b []byte) string { return base64.RawURLEncoding.EncodeToString(b) }

// Marshal returns v as JSON.
func Marshal(v any) []byte { return testkit.Must(json.Marshal(v)) }

// Host is a host with an account.
type Host struct {
	Key   wire.PrivateKey
	Cloud wire.PrivateKey
}

// NewHost returns a host with new keys.
func NewHost() Host { return Host{testkit.Must(wire.GenerateKey()), testkit.Must(wire.GenerateKey())} }

// Claims returns the claims of a valid token for h that expires ten minutes after now.
func (h Host) Claims(iss, aud string, now time.Time) JSON {
	return JSON{
		"iss": iss, "aud": aud, "sub": "host-1", "account": "acc-1", "org": "org-1",
		"client_id": "client-1", "jti": "token-1",
		"iat": now.Unix(), "exp": now.Add(10 * time.Minute).Unix(),
		"cnf": JSON{"jkt": h.Cloud.Public().Thumbprint()},
	}
}

// Proof returns the host's enrolment proof for a token and a relay's challenge.
func (h Host) Proof(token, aud, challenge string, now time.Time) json.RawMessage {
	payload, sig := wire.MakeCloudCertificate(h.Key, h.Cloud.Public(), aud, now)
	return Marshal(JSON{
		"token":       token,
		"certificate": JSON{"payload": json.RawMessage(payload), "sig": sig},
		"cloud_sig":   wire.SignCloudProof(h.Cloud, challenge, h.Key.Public(), aud),
	})
}

// DenyToken returns a deny token that is signed by k and valid for ten minutes.
func (k Key) DenyToken(iss, aud, jti string, now time.Time, deny ...JSON) string {
	if deny == nil {
		deny = []JSON{}
	}
	return k.Sign(JSON{"typ": "mbx-deny+jwt"}, JSON{
		"iss": iss, "aud": aud, "jti": jti, "iat": now.Unix(), "exp": now.Add(10 * time.Minute).Unix(), "deny": deny,
	})
}

// Issuer serves a key set at JWKSPath and a deny list at /deny, and counts the requests for
// each. URL is its iss. NewIssuer starts one on a port. An Issuer literal does not listen,
// but works as an http.Handler and an http.RoundTripper.
type Issuer struct {
	URL string

	mu     sync.Mutex
	answer http.Handler
	deny   http.Handler
	sets   int
	lists  int
}

// JWKSPath is the path of the key set.
const JWKSPath = "/.well-known/jwks.json"

// NewIssuer starts an issuer that publishes these keys.
func NewIssuer(t testing.TB, keys ...Key) *Issuer {
	i := &Issuer{}
	i.Publish(keys...)
	server := httptest.NewServer(i)
	t.Cleanup(server.Close)
	i.URL = server.URL
	return i
}

// Publish replaces the key set.
func (i *Issuer) Publish(keys ...Key) { i.Serve(Text("application/jwk-set+json", Set(keys...))) }

// Serve sets the handler for the key set.
func (i *Issuer) Serve(h http.Handler) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.answer = h
}

// ServeDenials sets the handler for the deny list.
func (i *Issuer) ServeDenials(h http.Handler) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.deny = h
}

// Fetches returns the number of requests for the key set.
func (i *Issuer) Fetches() int {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.sets
}

// DenyFetches returns the number of requests for the deny list.
func (i *Issuer) DenyFetches() int {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.lists
}

func (i *Issuer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	i.mu.Lock()
	var h http.Handler
	switch r.URL.Path {
	case JWKSPath:
		i.sets++
		h = i.answer
	case "/deny":
		i.lists++
		h = i.deny
	}
	i.mu.Unlock()
	if h == nil {
		h = http.NotFoundHandler()
	}
	h.ServeHTTP(w, r)
}

// RoundTrip serves a request without a network, for synctest, whose clock stops during
// network I/O.
func (i *Issuer) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	i.ServeHTTP(w, r)
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	res := w.Result()
	res.Request = r
	return res, nil
}

// Text returns a handler that always serves body.
func Text(contentType string, body []byte) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", contentType)
		_, _ = w.Write(body)
	})
}

// Status returns a handler that always responds with code and no body.
func Status(code int) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { w.WriteHeader(code) })
}
