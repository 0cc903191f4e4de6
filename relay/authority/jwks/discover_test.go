package jwks_test

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/relay/authority/jwks"
	"github.com/agentmbx/agentmbx/relay/authority/jwks/jwkstest"
)

const (
	origin      = "https://id.example.test"
	realm       = origin + "/realms/main"
	defaultKeys = realm + jwkstest.JWKSPath
	openID      = realm + "/.well-known/openid-configuration"
	certs       = realm + "/certs"
)

// sites is a transport that serves URLs from memory, and 404 for all others.
type sites struct {
	pages     map[string]http.Handler
	requested []string
}

func (s *sites) RoundTrip(req *http.Request) (*http.Response, error) {
	s.requested = append(s.requested, req.URL.String())
	h, ok := s.pages[req.URL.String()]
	if !ok {
		h = http.NotFoundHandler()
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, req)
	if err := req.Context().Err(); err != nil {
		return nil, err
	}
	res := w.Result()
	res.Request = req
	return res, nil
}

func metadata(issuer string, keysURL any) http.Handler {
	return serveJSON(string(jwkstest.Marshal(obj{"issuer": issuer, "jwks_uri": keysURL, "token_endpoint": origin + "/token"})))
}

// discoveryRig returns a rig whose issuer publishes r.ed at certs, and nothing else yet.
func discoveryRig(t *testing.T, issuer string) (*rig, *sites) {
	s := &sites{}
	r := newRig(t, func(r *rig) { r.issuer, r.trip, r.discover = &jwkstest.Issuer{URL: issuer}, s, true })
	s.pages = map[string]http.Handler{certs: setOf(r.ed.JWK())}
	return r, s
}

func TestDiscoveryLocations(t *testing.T) {
	for _, c := range []struct{ issuer, document string }{
		{origin, "/.well-known/openid-configuration"},
		{origin + "/", "/.well-known/openid-configuration"},
		{origin + "/", "/.well-known/oauth-authorization-server"},
		{realm, "/realms/main/.well-known/openid-configuration"},
		{realm, "/realms/main/.well-known/oauth-authorization-server"},
		{realm, "/.well-known/openid-configuration/realms/main"},
		{realm + "/", "/.well-known/oauth-authorization-server/realms/main"},
		{origin + "/a%2Fb", "/.well-known/oauth-authorization-server/a%2Fb"},
	} {
		r, s := discoveryRig(t, c.issuer)
		s.pages[origin+c.document] = metadata(c.issuer, certs)
		r.wantCode(c.document, r.ed, "")
		if got := r.auth.State().URL; got != certs {
			t.Errorf("%s: got URL %s; want %s", c.document, got, certs)
		}
	}
}

func TestWhenDiscoveryStarts(t *testing.T) {
	r, s := discoveryRig(t, realm)
	s.pages[openID] = metadata(realm, certs)
	for _, c := range []struct {
		name     string
		response http.Handler // at the default URL
		discover bool
	}{
		{"a key set", setOf(r.es.JWK()), false},
		{"a key set without a usable key", setOf(jwkWith(r.es, obj{"use": "enc"})), false},
		{"a key set with a private key", setOf(jwkWith(r.es, obj{"d": "AA"})), false},
		{"408", jwkstest.Status(408), false},
		{"429", jwkstest.Status(429), false},
		{"500", jwkstest.Status(500), false},
		{"404", jwkstest.Status(404), true},
		{"410", jwkstest.Status(410), true},
		{"401", jwkstest.Status(401), true},
		{"403", jwkstest.Status(403), true},
		{"a home page", serveJSON("<!doctype html>"), true},
		{"a large home page", serveJSON(strings.Repeat("<p>", 100<<10)), true},
		{"an error in JSON", serveJSON(`{"error":"not found"}`), true},
		{"a redirect to a login page", http.RedirectHandler("https://login.example.test/", http.StatusFound), true},
	} {
		s.pages[defaultKeys], s.requested = c.response, nil
		_, err := r.auth.Refresh(t.Context())
		want := []string{defaultKeys}
		if c.discover {
			want = append(want, openID, certs)
		}
		if !slices.Equal(s.requested, want) || c.discover && err != nil {
			t.Errorf("%s: got requests %q, %v; want %q", c.name, s.requested, err, want)
		}
	}
}

func TestInvalidDiscoveryDocuments(t *testing.T) {
	r, s := discoveryRig(t, realm)
	s.pages[openID] = metadata(realm, certs)
	r.refresh()
	const notAllowed = "jwks_uri is not allowed"
	for _, c := range []struct {
		name     string
		document http.Handler
		want     string
	}{
		{"missing", jwkstest.Status(404), "HTTP 404), and the issuer has no discovery document"},
		{"HTML", serveJSON("<!doctype html>"), "no discovery document"},
		{"a repeated member", serveJSON(`{"issuer":"x","issuer":"` + realm + `","jwks_uri":"` + certs + `"}`), "no discovery document"},
		{"a redirect to another host", http.RedirectHandler("https://other.example.test/", http.StatusFound), "no discovery document"},
		{"too large", serveJSON(strings.Repeat(" ", 256<<10+1)), "256 KiB"},
		{"another issuer", metadata(origin+"/realms/other", certs), "different issuer"},
		{"the issuer with a slash", metadata(realm+"/", certs), "only in a trailing slash"},
		{"no jwks_uri", metadata(realm, nil), "no jwks_uri"},
		{"a list", metadata(realm, []string{certs}), "no jwks_uri"},
		{"relative", metadata(realm, "/certs"), notAllowed},
		{"http", metadata(realm, "http://id.example.test/certs"), notAllowed},
		{"http on loopback", metadata(realm, "http://127.0.0.1/certs"), notAllowed},
		{"https on loopback", metadata(realm, "https://localhost/certs"), notAllowed},
		{"a password", metadata(realm, "https://ann:hunter2@id.example.test/certs"), notAllowed},
		{"a fragment", metadata(realm, certs+"#a"), notAllowed},
		{"unprintable", metadata(realm, certs+"\u202e"), notAllowed},
		{"too long", metadata(realm, certs+strings.Repeat("s", 2048)), notAllowed},
	} {
		s.pages[openID], s.requested = c.document, nil
		if got := r.refreshFails(); !strings.Contains(got, c.want) || strings.Contains(got, "hunter2") {
			t.Errorf("%s: got %q; want %q in it", c.name, got, c.want)
		}
		for _, url := range s.requested {
			if !strings.HasPrefix(url, origin) || !strings.Contains(url, "/.well-known/") {
				t.Errorf("%s: got a request for %s", c.name, url)
			}
		}
		r.wantCode(c.name+": the cached key", r.ed, "")
	}
}

func TestDiscoveryFollowsAMovedKeySet(t *testing.T) {
	r, s := discoveryRig(t, realm)
	s.pages[openID] = metadata(realm, certs)
	r.refresh()
	const moved = "https://keys.example.test/v2?tenant=main"
	s.pages[openID] = metadata(realm, moved)
	if got := r.refreshFails(); !strings.HasPrefix(got, "discovered jwks_uri: ") {
		t.Errorf("nothing at the new URL: got %q; want the step that failed", got)
	}
	r.wantCode("the cached key", r.ed, "")

	s.pages[moved] = setOf(r.es.JWK())
	r.wantCode("a key at the new URL", r.es, "")
	r.wantCode("a key that is only at the old URL", r.ed, "TOKEN_KEY")
	if got := r.auth.State().URL; got != moved {
		t.Errorf("got URL %s; want %s", got, moved)
	}
}

func TestDiscoveryDuringAnOutage(t *testing.T) {
	for _, down := range []string{defaultKeys, openID} {
		r, s := discoveryRig(t, realm)
		s.pages[openID] = metadata(realm, certs)
		r.refresh()
		s.pages[down], s.pages[certs] = jwkstest.Status(503), setOf(r.es.JWK())
		r.restart()
		r.wantCode("the saved key", r.ed, "")
		r.refresh()
		r.wantCode("a new key at the saved URL", r.es, "")

		s.pages[certs] = jwkstest.Status(503)
		r.clock.Advance(time.Hour - time.Second)
		r.refreshFails()
		r.wantCode("within the hour", r.es, "")
		r.clock.Advance(time.Second)
		r.wantCode("after the hour", r.es, "KEYS_UNAVAILABLE")
	}
}

func TestDiscoveryTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, s := discoveryRig(t, realm)
		hang := http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) { <-req.Context().Done() })
		s.pages[openID] = hang
		if got := r.refreshFails(); got != "discovery document: no response within 10 s" {
			t.Errorf("got %q; want a timeout", got)
		}
		s.pages[openID] = metadata(realm, certs)
		r.refresh()
		s.pages[openID], s.pages[certs] = hang, setOf(r.es.JWK())
		r.wantCode("a new key at the known URL", r.es, "")
	})
}

func TestExplicitURLTurnsDiscoveryOff(t *testing.T) {
	r, s := discoveryRig(t, realm)
	s.pages[openID] = metadata(realm, certs)
	r.refresh()
	r.discover, s.requested = false, nil
	r.restart()
	r.wantCode("a key that discovery found earlier", r.ed, "KEYS_UNAVAILABLE")
	if !slices.Equal(s.requested, []string{defaultKeys}) {
		t.Errorf("got requests %q; want only %s", s.requested, defaultKeys)
	}
}

// Earlier versions saved no discovered URL, and their keys must survive an upgrade.
func TestSavedSetOfAnEarlierVersion(t *testing.T) {
	r, _ := discoveryRig(t, realm)
	r.setRow(jwkstest.Marshal(obj{
		"issuer": realm, "jwks_url": defaultKeys, "fetched_at": t0, "keys": []obj{jwkWith(r.ed, obj{"alg": nil, "use": nil})},
	}))
	r.restart()
	r.wantCode("the saved key", r.ed, "")
}

func TestProbeChecksTheIssuersFinalSlash(t *testing.T) {
	for _, c := range []struct {
		configured, published string
		fails                 bool
	}{{realm + "/", realm, true}, {realm, realm + "/", true}, {realm, realm, false}, {realm, origin, false}} {
		r, s := discoveryRig(t, c.configured)
		o := r.options()
		o.DenyURL = ""
		s.pages[o.URL], s.pages[openID] = setOf(r.ed.JWK()), metadata(c.published, certs)
		err := jwks.Probe(t.Context(), o)
		hasOtherError := err != nil && !strings.Contains(err.Error(), "trailing slash")
		if (err != nil) != c.fails || hasOtherError {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
