package jwks_test

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/authority/jwks/jwkstest"
)

// claimsWith returns valid claims with some changed. nil removes a claim.
func (r *rig) claimsWith(change obj) obj {
	return withChanges(r.claims(), change)
}

func TestClientID(t *testing.T) {
	r := newFreshRig(t)
	for _, c := range []struct {
		name   string
		claims obj
		want   string // the client ID; "" if the token is refused
	}{
		{"azp only", obj{"client_id": nil, "azp": "app"}, "app"},
		{"both", obj{"azp": "app"}, "client-1"},
		{"an unused azp is not checked", obj{"azp": 7}, "client-1"},
		{"Auth0 user", obj{"client_id": nil, "jti": nil, "azp": "app", "sub": "auth0|123"}, "app"},
		{"Auth0 machine", obj{"client_id": nil, "jti": nil, "azp": "app", "sub": "app@clients", "gty": "client-credentials"}, "app"},
		{"older Keycloak", obj{"client_id": nil, "azp": "app", "nbf": 0}, "app"},
		{"an empty client_id", obj{"client_id": "", "azp": "app"}, ""},
		{"a null client_id", obj{"client_id": jsonNull, "azp": "app"}, ""},
		{"an empty azp", obj{"client_id": nil, "azp": ""}, ""},
		{"a long azp", obj{"client_id": nil, "azp": strings.Repeat("a", 201)}, ""},
		{"control characters in azp", obj{"client_id": nil, "azp": "a\x1b[2J"}, ""},
		{"azp and an invalid jti", obj{"client_id": nil, "azp": "app", "jti": 7}, ""},
		{"client_id and no jti", obj{"azp": "app", "jti": nil}, ""},
	} {
		g, err := r.auth.Authorize(t.Context(), r.applicant(r.proof(r.ed.Sign(nil, r.claimsWith(c.claims)))))
		if err != nil || g.ClientID != c.want || c.want == "" && g.Code != "TOKEN_CLAIMS" {
			t.Errorf("%s: got %+v, %v; want client ID %q", c.name, g, err, c.want)
		}
	}
}

func TestExtraAudiences(t *testing.T) {
	r := newFreshRig(t)
	o := r.options()
	o.ExtraAudiences = []string{"account", "https://tenant.example/userinfo"}
	r.auth = r.authority(o)
	for _, c := range []struct {
		aud any
		ok  bool
	}{
		{aud, true},
		{[]string{aud, "account"}, true},
		{[]string{"https://tenant.example/userinfo", "account", aud}, true},
		{"account", false},
		{o.ExtraAudiences, false},
		{[]string{aud, "account", "https://api.example.test"}, false},
		{[]string{aud, "Account"}, false},
		{[]string{aud, ""}, false},
		{[]any{aud, nil}, false},
		{[]any{aud, []string{"account"}}, false},
	} {
		want := "TOKEN_AUDIENCE"
		if c.ok {
			want = ""
		}
		if got := r.code(r.applicant(r.proof(r.ed.Sign(nil, r.claimsWith(obj{"aud": c.aud}))))); got != want {
			t.Errorf("account token for %v: got %q; want %q", c.aud, got, want)
		}
		claims := r.denyClaims()
		claims["aud"] = c.aud
		if _, got, _ := r.deny(r.ed.Sign(obj{"typ": "mbx-deny+jwt"}, claims)); got != want {
			t.Errorf("deny token for %v: got %q; want %q", c.aud, got, want)
		}
	}
}

func TestRefusalsAreExplained(t *testing.T) {
	r := newFreshRig(t)
	forger := jwkstest.NewKey("EdDSA", r.ed.Kid)
	for _, c := range []struct {
		claims obj
		want   string
	}{
		{obj{"aud": []string{aud, "account"}}, `MBX_RELAY_EXTRA_AUDIENCES","aud":"account"`},
		{obj{"aud": []string{aud, "a\x1b[2J"}}, `"aud":"a\\x1b[2J"`},
		{obj{"aud": "account"}, "MBX_RELAY_PUBLIC_URL"},
		{obj{"iss": r.issuer.URL + "/"}, "MBX_RELAY_ISSUER"},
		{obj{"exp": at(24 * time.Hour)}, `"limit":"15m0s"`},
		{obj{"account": nil, "org": nil}, `"claims":"account,org"`},
		{obj{"cnf": nil}, "DPoP"},
	} {
		r.logs.buf.Reset()
		r.code(r.applicant(r.proof(forger.Sign(nil, r.claimsWith(c.claims)))))
		if r.logs.buf.Len() > 0 {
			t.Errorf("%v with a bad signature: got log %s; want none", c.claims, &r.logs.buf)
		}
		for range 3 {
			r.code(r.applicant(r.proof(r.ed.Sign(nil, r.claimsWith(c.claims)))))
		}
		if len(r.logs.lines(t)) != 1 || !bytes.Contains(r.logs.buf.Bytes(), []byte(c.want)) {
			t.Errorf("%v: got log %s; want one line with %s", c.claims, &r.logs.buf, c.want)
		}
		r.clock.Advance(time.Minute)
	}
}
