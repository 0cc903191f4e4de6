package jwks

import (
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"slices"
	"strings"

	"github.com/lestrrat-go/jwx/v2/jwa"
	"github.com/lestrrat-go/jwx/v2/jwk"
	"github.com/lestrrat-go/jwx/v2/jws"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Limits of a key set.
const (
	maxKeySetSize = 256 << 10
	maxKeys       = 100
)

// fetchError describes a failed fetch or an invalid response. The same problem always has
// the same text, which never quotes the response.
type fetchError string

func (e fetchError) Error() string { return string(e) }

const (
	errNotJSON      = fetchError("the response is not valid JSON")
	errNotKeySet    = fetchError("the response is not a JSON Web Key Set")
	errTooManyKeys  = fetchError("the key set has more than 100 keys")
	errNoUsableKey  = fetchError("the key set has no usable signing key: publish an Ed25519, P-256 or RSA key (2048 to 8192 bits) with a kid")
	errPlainBase64  = fetchError("the key set has no usable signing key, because it uses plain or padded base64: the issuer must encode n, e, x and y in base64url without padding")
	errDuplicateKid = fetchError("two keys in the key set have the same kid")
	errOnlyPrivate  = fetchError("the key set has a private key and no usable signing key: replace that key at the issuer")
	errPrivateKey   = fetchError("the key set contains a private key: replace that key at the issuer")
)

// isNoKeys reports whether err is about a valid key set without a usable key. Unlike other
// errors, that shows that the issuer has withdrawn its earlier keys.
func isNoKeys(err error) bool {
	return errors.Is(err, errNoUsableKey) || errors.Is(err, errPlainBase64) || errors.Is(err, errOnlyPrivate)
}

// verifiers holds a verifier for each accepted algorithm.
var verifiers = map[string]jws.Verifier{
	"EdDSA": verifierOf(jwa.EdDSA),
	"ES256": verifierOf(jwa.ES256),
	"RS256": verifierOf(jwa.RS256),
	"PS256": verifierOf(jwa.PS256),
}

func verifierOf(alg jwa.SignatureAlgorithm) jws.Verifier {
	v, err := jws.NewVerifier(alg)
	if err != nil {
		panic(err) // the library supports all of these algorithms
	}
	return v
}

// publicKey is one of the issuer's signing keys.
type publicKey struct {
	algs    []string // the algorithms that the key set allows for it
	sigSize int      // in bytes
	jwk     publicJWK
	key     crypto.PublicKey // ed25519.PublicKey, *ecdsa.PublicKey or *rsa.PublicKey
}

// publicJWK holds the members of a key that are saved. All of them are public.
type publicJWK struct {
	Kty string `json:"kty"`
	Crv string `json:"crv,omitempty"`
	Kid string `json:"kid"`
	Alg string `json:"alg,omitempty"` // RSA only: the other types have one algorithm
	X   string `json:"x,omitempty"`
	Y   string `json:"y,omitempty"`
	N   string `json:"n,omitempty"`
	E   string `json:"e,omitempty"`
}

func (k publicKey) allowsAlgorithm(alg string) bool { return slices.Contains(k.algs, alg) }

// verifySignature reports whether the key signed these bytes with an algorithm that it allows.
func (k publicKey) verifySignature(alg string, signed, sig []byte) bool {
	return k.allowsAlgorithm(alg) && len(sig) == k.sigSize && verifiers[alg].Verify(signed, sig, k.key) == nil
}

// readKeySet returns the keys that may sign tokens, by key ID, and skips all others (RFC
// 7517 §5). Each error is a fetchError.
//
// An Ed25519 or P-256 key that has a duplicate ID or shows its private part invalidates the
// whole set. Such an RSA key is only skipped, because the issuer may publish it for other
// services and sign the relay's tokens with another type.
func readKeySet(doc []byte) (map[string]publicKey, error) {
	if wire.CheckJSON(doc) != nil || wire.HasLoneSurrogate(doc) {
		return nil, errNotJSON
	}
	var set struct {
		Keys []jsontext.Value `json:"keys"`
	}
	if !decodeObject(doc, &set) || set.Keys == nil {
		return nil, errNotKeySet
	}
	if len(set.Keys) > maxKeys {
		return nil, errTooManyKeys
	}
	usable := map[string]publicKey{}
	kidCount := map[string]int{}
	var rsaKeys []jwkMembers
	var invalid fetchError
	noKey := errNoUsableKey
	for _, raw := range set.Keys {
		var k jwkMembers
		if !decodeObject(raw, &k) {
			return nil, errNotKeySet
		}
		kid := readString(k.Kid)
		kidCount[kid.value]++
		if !k.forTokens() || !validKid(kid) {
			continue
		}
		if k.usesPlainBase64() {
			noKey = errPlainBase64
		}
		switch {
		case readString(k.Kty).value == "RSA":
			rsaKeys = append(rsaKeys, k)
		case k.D != nil:
			invalid = errPrivateKey
		default:
			if key, ok := k.curveKey(); ok {
				usable[kid.value] = key
			}
		}
	}
	for kid := range usable {
		if kidCount[kid] > 1 { // counts keys of every type
			return nil, cmp.Or(invalid, errDuplicateKid)
		}
	}
	skipped := addRSAKeys(usable, rsaKeys)
	if len(usable) == 0 {
		if cmp.Or(invalid, skipped) == errPrivateKey {
			return nil, errOnlyPrivate
		}
		return nil, cmp.Or(skipped, noKey)
	}
	if invalid != "" {
		return nil, invalid
	}
	return usable, nil
}

// jwkMembers are the members of a JWK that the relay reads.
type jwkMembers struct {
	Kty    jsontext.Value `json:"kty"`
	Crv    jsontext.Value `json:"crv"`
	Kid    jsontext.Value `json:"kid"`
	Use    jsontext.Value `json:"use"`
	KeyOps jsontext.Value `json:"key_ops"`
	Alg    jsontext.Value `json:"alg"`
	X      jsontext.Value `json:"x"`
	Y      jsontext.Value `json:"y"`
	N      jsontext.Value `json:"n"`
	E      jsontext.Value `json:"e"`

	// Each of these reveals the private key.
	D  jsontext.Value `json:"d"`
	P  jsontext.Value `json:"p"`
	Q  jsontext.Value `json:"q"`
	DP jsontext.Value `json:"dp"`
	DQ jsontext.Value `json:"dq"`
}

// allowedAlgorithms returns the algorithms of the key's type, narrowed to its alg if it has one.
func (m jwkMembers) allowedAlgorithms() []string {
	var algs []string
	switch kty, crv := readString(m.Kty).value, readString(m.Crv).value; {
	case kty == "OKP" && crv == "Ed25519":
		algs = []string{"EdDSA"}
	case kty == "EC" && crv == "P-256":
		algs = []string{"ES256"}
	case kty == "RSA":
		algs = []string{"RS256", "PS256"}
	}
	return slices.DeleteFunc(algs, func(alg string) bool { return m.Alg != nil && readString(m.Alg).value != alg })
}

// forTokens reports whether the key's type, use, alg and key_ops allow it to sign tokens.
func (m jwkMembers) forTokens() bool {
	if len(m.allowedAlgorithms()) == 0 {
		return false
	}
	if m.Use != nil && readString(m.Use).value != "sig" {
		return false
	}
	return m.KeyOps == nil || allowsVerify(m.KeyOps)
}

// usesPlainBase64 reports whether a public member has characters that base64 has and a JWK's
// base64url lacks.
func (m jwkMembers) usesPlainBase64() bool {
	return slices.ContainsFunc([]jsontext.Value{m.N, m.E, m.X, m.Y}, func(v jsontext.Value) bool { return strings.ContainsAny(readString(v).value, "+/=") })
}

func allowsVerify(ops jsontext.Value) bool {
	var all []jsontext.Value
	return wire.Decode(ops, &all) == nil && slices.ContainsFunc(all, func(op jsontext.Value) bool { return readString(op).value == "verify" })
}

// curveKey returns the Ed25519 or P-256 key of a JWK. ok is false if it is malformed.
func (m jwkMembers) curveKey() (_ publicKey, ok bool) {
	p := publicKey{algs: m.allowedAlgorithms(), sigSize: 64, jwk: publicJWK{
		Kty: readString(m.Kty).value, Crv: readString(m.Crv).value, Kid: readString(m.Kid).value, X: readString(m.X).value,
	}}
	if p.jwk.Kty == "EC" {
		p.jwk.Y = readString(m.Y).value
	}
	// Pass only these members to the library, so that it parses no certificates and
	// interprets no use.
	doc, err := json.Marshal(p.jwk)
	if err != nil {
		return publicKey{}, false
	}
	parsed, err := jwk.ParseKey(doc)
	if err != nil || !isCoordinate(p.jwk.X) {
		return publicKey{}, false
	}
	switch p.jwk.Kty {
	case "OKP":
		var key ed25519.PublicKey
		ok = parsed.Raw(&key) == nil && len(key) == ed25519.PublicKeySize
		p.key = key
	case "EC":
		var key ecdsa.PublicKey
		ok = isCoordinate(p.jwk.Y) && parsed.Raw(&key) == nil && onCurve(&key)
		p.key = &key
	}
	return p, ok
}

// isCoordinate reports whether s is 32 bytes in canonical base64url.
func isCoordinate(s string) bool {
	b, ok := decodeURL(s)
	return ok && len(b) == 32
}

// onCurve reports whether a key is a point on its curve, which the library does not check.
func onCurve(key *ecdsa.PublicKey) bool {
	_, err := key.ECDH()
	return err == nil
}
