package devissuer

import (
	"encoding/base64"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// proof returns a valid DPoP proof, changed by the given header and claim values.
func (r *rig) proof(key wire.PrivateKey, headerChange, claimChange map[string]any) string {
	header := map[string]any{"typ": "dpop+jwt", "alg": "EdDSA", "jwk": publicJWK(key.Public())}
	claims := map[string]any{"htm": "POST", "htu": r.url + "/token", "iat": r.clock.Now().Unix(), "jti": newSecret()}
	maps.Copy(header, headerChange)
	maps.Copy(claims, claimChange)
	return compact(key, header, claims)
}

func publicJWK(key wire.PublicKey) map[string]string {
	return map[string]string{"kty": "OKP", "crv": "Ed25519", "x": base64.RawURLEncoding.EncodeToString(key[:])}
}

// tokenWith requests a token with the given DPoP headers.
func (r *rig) tokenWith(h *host, proofs ...string) response {
	r.t.Helper()
	form := url.Values{}
	for name, value := range r.tokenForm(h, relayURL, nil) {
		form.Set(name, value)
	}
	q, err := http.NewRequest("POST", r.url+"/token", strings.NewReader(form.Encode()))
	testkit.NoError(r.t, err)
	q.Header["Dpop"] = proofs
	return r.do(q)
}

func TestDPoP(t *testing.T) {
	type values = map[string]any
	r := newRig(t, nil)
	h := r.enrolled(newHost(t, "laptop"), "alice")
	good := r.proof(h.cloud, nil, nil)
	if got := r.tokenWith(h, good).text("token_type"); got != "DPoP" {
		t.Errorf("token_type: got %s; want DPoP", got)
	}
	for name, proofs := range map[string][]string{
		"replayed":      {good},
		"two headers":   {r.proof(h.cloud, nil, nil), r.proof(h.cloud, nil, nil)},
		"not a JWT":     {"a.b"},
		"another key":   {r.proof(h.key, nil, nil)},
		"bad signature": {r.proof(h.key, values{"jwk": publicJWK(h.cloud.Public())}, nil)},
		"wrong typ":     {r.proof(h.cloud, values{"typ": "JWT"}, nil)},
		"wrong alg":     {r.proof(h.cloud, values{"alg": "none"}, nil)},
		"wrong method":  {r.proof(h.cloud, nil, values{"htm": "GET"})},
		"wrong URL":     {r.proof(h.cloud, nil, values{"htu": r.url})},
		"too early":     {r.proof(h.cloud, nil, values{"iat": t0.Unix() + 6})},
		"too old":       {r.proof(h.cloud, nil, values{"iat": t0.Unix() - 301})},
		"no jti":        {r.proof(h.cloud, nil, values{"jti": ""})},
	} {
		t.Run(name, func(t *testing.T) {
			a := r.tokenWith(h, proofs...)
			a.t = t
			a.wantStatus(400, "invalid_dpop_proof")
		})
	}
}

func TestStrict(t *testing.T) {
	r := newRig(t, func(o *Options) { o.Strict = true })
	h := r.enrolled(newHost(t, "laptop"), "alice")
	r.tokenWith(h).wantStatus(400, "invalid_dpop_proof")
	r.tokenWith(h, r.proof(h.cloud, nil, nil)).wantStatus(200, "")

	alice, bob := r.login(h, "alice"), r.login(h, "bob")
	r.json("/revoke-session", alice, struct{}{}).wantStatus(400, "invalid_request")
	body := map[string]string{"token": alice}
	r.json("/revoke-session", bob, body).wantStatus(200, "") // no effect on another account's session
	r.json("/revoke-session", alice, body).wantStatus(200, "")
	r.json("/revoke-session", alice, body).wantStatus(401, "invalid_token")
}

func FuzzCheckProof(f *testing.F) {
	key, err := wire.GenerateKey()
	testkit.NoError(f, err)
	r := &rig{url: "https://issuer.example", clock: testkit.NewClock(t0)}
	f.Add(r.proof(key, nil, nil))
	f.Add("a.b.c")
	other, err := wire.GenerateKey()
	testkit.NoError(f, err)
	i := &Issuer{options: Options{Base: r.url}}
	f.Fuzz(func(t *testing.T, proof string) {
		if i.checkProof([]string{proof}, other.Public(), t0) == nil {
			t.Errorf("accepted %q for a key that signed nothing", proof)
		}
	})
}
