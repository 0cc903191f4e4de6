package account

import (
	"cmp"
	"crypto"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/lestrrat-go/jwx/v2/jwa"
	"github.com/lestrrat-go/jwx/v2/jws"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// tokenRequest is what a token endpoint reads from a request.
type tokenRequest struct {
	JTI, HTM, HTU, Nonce string
	IAT                  int64
	jkt                  string // of the proof's key; "" without a proof
	isJSON               bool
}

// readProof verifies a DPoP header with the key that it contains.
func readProof(proof string) (q tokenRequest, err error) {
	message, err := jws.ParseString(proof)
	if err != nil {
		return q, err
	}
	header := message.Signatures()[0].ProtectedHeaders()
	if _, private := header.JWK().Get("d"); private || header.Type() != "dpop+jwt" {
		return q, fmt.Errorf("got typ %q and a private key: %v", header.Type(), private)
	}
	payload, err := jws.Verify([]byte(proof), jws.WithKey(jwa.EdDSA, header.JWK()))
	if err != nil {
		return q, err
	}
	q.jkt = base64.RawURLEncoding.EncodeToString(testkit.Must(header.JWK().Thumbprint(crypto.SHA256)))
	err = json.Unmarshal(payload, &q)
	return q, err
}

// issue responds with an RS256-shaped token that has two audiences and is bound to jkt.
func issue(w http.ResponseWriter, tokenType, jkt string) {
	b := base64.RawURLEncoding.EncodeToString
	claims := fmt.Appendf(nil, `{"aud":[%q,"https://api.example"],"exp":%d,"cnf":{"jkt":%q}}`, testRelay, t0.Unix()+600, jkt)
	writeJSON(w, 200, map[string]string{"token_type": tokenType,
		"access_token": b([]byte(`{"alg":"RS256","typ":"at+jwt"}`)) + "." + b(claims) + "." + b(make([]byte, 512))})
}

func TestRelayTokenWithDPoP(t *testing.T) {
	t.Parallel()
	cloud := testkit.Must(wire.GenerateKey())
	type endpoint = func(http.ResponseWriter, tokenRequest)
	typed := func(tokenType string) endpoint {
		return func(w http.ResponseWriter, q tokenRequest) { issue(w, tokenType, q.jkt) }
	}
	onTime := func(w http.ResponseWriter, q tokenRequest) {
		if q.jkt != "" && (q.IAT > t0.Unix()+5 || q.IAT < t0.Unix()-300) {
			oauthError(400, "invalid_dpop_proof")(w)
			return
		}
		issue(w, "DPoP", q.jkt)
	}
	for _, tt := range []struct {
		name     string
		ahead    time.Duration // of the host's clock
		respond  endpoint
		requests int // for two tokens, or until the error
		want     string
	}{
		{name: "DPoP", respond: typed("DPoP"), requests: 2},
		{name: "lower case", respond: typed("dpop"), requests: 2},
		{name: "Bearer", respond: typed("Bearer"), requests: 2},
		{name: "unknown type", respond: typed("MAC"), requests: 1, want: "must return Bearer or DPoP"},
		{name: "nonce is remembered", requests: 3, respond: func(w http.ResponseWriter, q tokenRequest) {
			switch q.Nonce {
			case "first":
				w.Header().Set("DPoP-Nonce", "second")
				fallthrough
			case "second":
				issue(w, "DPoP", q.jkt)
			default:
				w.Header().Set("DPoP-Nonce", "first")
				oauthError(400, "use_dpop_nonce")(w)
			}
		}},
		{name: "no nonce is accepted", requests: 2, want: "use_dpop_nonce", respond: func(w http.ResponseWriter, q tokenRequest) {
			w.Header().Set("DPoP-Nonce", q.Nonce+"x")
			oauthError(400, "use_dpop_nonce")(w)
		}},
		{name: "JSON only", requests: 4, respond: func(w http.ResponseWriter, q tokenRequest) {
			if !q.isJSON {
				w.WriteHeader(415)
				return
			}
			issue(w, "DPoP", q.jkt)
		}},
		{name: "the form's error is reported", requests: 2, want: "client_credentials needs a scope", respond: func(w http.ResponseWriter, q tokenRequest) {
			if q.isJSON {
				w.WriteHeader(415)
				return
			}
			writeJSON(w, 400, map[string]string{"error": "invalid_request", "error_description": "client_credentials needs a scope"})
		}},
		{name: "issuer binds tokens only without a proof", requests: 4, respond: func(w http.ResponseWriter, q tokenRequest) {
			if q.jkt != "" {
				oauthError(400, "invalid_dpop_proof")(w)
				return
			}
			issue(w, "Bearer", cloud.Public().Thumbprint())
		}},
		{name: "clock slightly ahead", ahead: 30 * time.Second, respond: onTime, requests: 4},
		{name: "clock far ahead", ahead: 2 * time.Minute, respond: onTime, requests: 2, want: "this host's clock is 2m0s ahead of the issuer's"},
		{name: "clock far behind", ahead: -time.Hour, respond: onTime, requests: 2, want: "this host's clock is 1h0m0s behind the issuer's"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			i := newIssuer(t)
			used := map[string]bool{}
			i.overrides["/api/auth/token"] = func(w http.ResponseWriter, r *http.Request) {
				i.mu.Lock()
				defer i.mu.Unlock()
				var q tokenRequest
				if proof := r.Header.Get("DPoP"); proof != "" {
					var err error
					if q, err = readProof(proof); err != nil || q.HTM != "POST" || q.HTU != i.url+"/api/auth/token" || q.JTI == "" {
						t.Errorf("proof: got %+v, %v; want a valid one for the endpoint", q, err)
					}
				}
				assertion := fields(r)["client_assertion"]
				if used[assertion] || used[q.JTI] {
					t.Error("an assertion or a proof was sent twice")
				}
				used[assertion], used[cmp.Or(q.JTI, assertion)] = true, true
				q.isJSON = r.Header.Get("Content-Type") == "application/json"
				tt.respond(w, q)
			}
			c := newIssuerClient(nil, func() time.Time { return t0.Add(tt.ahead) })
			defer c.close()
			record := Record{ClientID: testClient, TokenEndpoint: i.url + "/api/auth/token?tenant=1"}
			for range 2 {
				token, err := c.relayToken(t.Context(), record, cloud, testRelay)
				if tt.want != "" {
					if err == nil || !strings.Contains(err.Error(), tt.want) {
						t.Errorf("got %v; want %q", err, tt.want)
					}
					break
				}
				if err = cmp.Or(err, token.CheckBinding(cloud.Public())); err != nil || !token.Expires.Equal(t0.Add(10*time.Minute)) {
					t.Fatalf("got expiry %v, %v; want a bound token for 10 minutes", token.Expires, err)
				}
			}
			if n := i.count("/api/auth/token"); n != tt.requests {
				t.Errorf("got %d requests; want %d", n, tt.requests)
			}
		})
	}
}

func TestProofURL(t *testing.T) {
	t.Parallel()
	for in, want := range map[string]string{
		"HTTPS://Auth.Example:443/Api/token?a=b": "https://auth.example/Api/token",
		"https://auth.example:8443/a%2Fb":        "https://auth.example:8443/a%2Fb",
		"https://auth.example:80":                "https://auth.example:80/",
		"http://[::1]:80/token":                  "http://[::1]/token",
	} {
		if got := proofURL(testkit.Must(url.Parse(in))); got != want {
			t.Errorf("%s: got %s; want %s", in, got, want)
		}
	}
}

func TestCheckBinding(t *testing.T) {
	t.Parallel()
	cloud := testkit.Must(wire.GenerateKey()).Public()
	for claims, want := range map[string]string{
		`{}`:                      "has no cnf.jkt",
		`{"cnf":"text"}`:          "has no cnf.jkt",
		`{"cnf":{"jkt":"other"}}`: "is not the thumbprint of cloud.key",
	} {
		err := testkit.Must(readToken("h." + base64.RawURLEncoding.EncodeToString([]byte(claims)) + ".s")).CheckBinding(cloud)
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), cloud.Thumbprint()) {
			t.Errorf("%s: got %v; want %q and the expected thumbprint", claims, err, want)
		}
	}
}
