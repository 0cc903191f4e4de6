package compat

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"time"
)

// The issuer in this file has a fixed name and key, so that a stored relay accepts its tokens on
// any port and at any date. It follows the released protocol, independently of the code under test.

const issuerName = "https://issuer.invalid"

var (
	issuerKey = newClientKey("issuer")
	base64URL = base64.RawURLEncoding.EncodeToString
)

func (k clientKey) signature(text string) []byte {
	return ed25519.Sign(ed25519.NewKeyFromSeed(k.Seed), []byte(text))
}

// jwk returns the members of the public key as RFC 7638 orders them, without braces.
func (k clientKey) jwk() string {
	return fmt.Sprintf(`"crv":"Ed25519","kty":"OKP","x":%q`, base64URL(ed25519.NewKeyFromSeed(k.Seed).Public().(ed25519.PublicKey)))
}

// useFixedIssuer makes a relay require that issuer's tokens.
func (s *sandbox) useFixedIssuer() {
	keys := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"keys":[{"kid":"1","alg":"EdDSA",%s}]}`, issuerKey.jwk())
	}))
	s.t.Cleanup(keys.Close)
	s.env = append(s.env, "MBX_RELAY_AUTHORITY=jwks", "MBX_RELAY_PUBLIC_URL="+audience, "MBX_RELAY_CHECK_PUBLIC_URL=false",
		"MBX_RELAY_ISSUER="+issuerName, "MBX_RELAY_JWKS_URL="+keys.URL, "HTTPS_PROXY="+keys.URL)
}

// issueToken returns a token with the usual claims and further ones, which are JSON members.
func issueToken(typ, claims string) string {
	now := time.Now().Unix()
	text := base64URL(fmt.Appendf(nil, `{"alg":"EdDSA","kid":"1","typ":%q}`, typ)) + "." +
		base64URL(fmt.Appendf(nil, `{"iss":%q,"aud":%q,"iat":%d,"exp":%d,"jti":%q,%s}`, issuerName, audience, now, now+600, rand.Text(), claims))
	return text + "." + base64URL(issuerKey.signature(text))
}

// enrolWithAccount is like enrol, for a host with a token. signIn names its cloud key and its client ID.
func (s server) enrolWithAccount(host, account, signIn string) string {
	key, cloud, encode := newClientKey(host), newClientKey("cloud key of "+signIn), base64.StdEncoding.EncodeToString
	thumbprint := sha256.Sum256([]byte("{" + cloud.jwk() + "}"))
	token := issueToken("at+jwt", fmt.Sprintf(`"sub":%q,"account":%[1]q,"org":%[1]q,"client_id":%q,"cnf":{"jkt":%q}`, account, signIn, base64URL(thumbprint[:])))
	payload := fmt.Sprintf(`{"aud":%q,"cloud_pub":%q,"host_pub":%q,"iat":%d,"type":"cloud-key","v":1}`, audience, cloud.Pubkey, key.Pubkey, time.Now().Unix())
	return s.enrolWithProof(key, func(challenge string) string {
		possession := cloud.signature("agentmbx-cloud-pop-v1\n" + challenge + "\n" + key.Pubkey + "\n" + cloud.Pubkey + "\n" + audience)
		return fmt.Sprintf(`{"token":%q,"certificate":{"payload":%s,"sig":%q},"cloud_sig":%q}`, token, payload, encode(key.signature(payload)), encode(possession))
	})
}
