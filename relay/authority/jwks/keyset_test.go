package jwks_test

import (
	"bytes"
	"context"
	"crypto/elliptic"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority/jwks"
	"github.com/agentmbx/agentmbx/relay/authority/jwks/jwkstest"
	"github.com/agentmbx/agentmbx/relay/store"
)

const noUsableKey = "the key set has no usable signing key: publish an Ed25519, P-256 or RSA key (2048 to 8192 bits) with a kid"

const (
	logFetchFailed = "cannot fetch the issuer's key set; enrolments and renewals fail unless the cached keys are under an hour old"
	logGood        = "the issuer's key set is available again"
	logFetch       = "fetching the key set for a token"
)

// serveJSON returns a handler that serves body as JSON.
func serveJSON(body string) http.Handler {
	return jwkstest.Text("application/json", []byte(body))
}

// setOf returns a handler that serves the given JWKs as a key set.
func setOf(keys ...any) http.Handler {
	return serveJSON(string(jwkstest.Marshal(obj{"keys": keys})))
}

// jwkWith returns the JWK of k with change applied. A nil value removes a member.
func jwkWith(k jwkstest.Key, change obj) obj {
	return withChanges(k.JWK(), change)
}

// After any invalid response, the previous key set stays in use and the error is logged
// once. The next valid response clears the error.
func TestBadSets(t *testing.T) {
	ed, es := jwkstest.NewKey("EdDSA", "new-ed"), jwkstest.NewKey("ES256", "new-es")
	good := string(jwkstest.Set(ed, es))
	hundred := func(n int) (keys []any) {
		for i := range n {
			keys = append(keys, jwkWith(ed, obj{"kid": fmt.Sprint(i)}))
		}
		return keys
	}
	cases := []struct {
		name   string
		answer http.Handler
		want   string
	}{
		{"nothing", serveJSON(""), "the response is not valid JSON"},
		{"HTML", jwkstest.Text("text/html", []byte("<!doctype html><title>Maintenance</title>")), "the response is not valid JSON"},
		{"half a set", serveJSON(good[:len(good)/2]), "the response is not valid JSON"},
		{"two sets", serveJSON(good + good), "the response is not valid JSON"},
		{"a member twice", serveJSON(`{"keys":[],` + good[1:]), "the response is not valid JSON"},
		{"a member of a key twice", serveJSON(strings.Replace(good, `"kid":`, `"kid":"x","kid":`, 1)), "the response is not valid JSON"},
		{"a lone surrogate", serveJSON(strings.Replace(good, "new-ed", `\udc00`, 1)), "the response is not valid JSON"},
		{"null", serveJSON("null"), "the response is not a JSON Web Key Set"},
		{"a list", serveJSON("[" + good + "]"), "the response is not a JSON Web Key Set"},
		{"a key alone", serveJSON(string(jwkstest.Marshal(ed.JWK()))), "the response is not a JSON Web Key Set"},
		{"keys an object", serveJSON(`{"keys":{}}`), "the response is not a JSON Web Key Set"},
		{"keys null", serveJSON(`{"keys":null}`), "the response is not a JSON Web Key Set"},
		{"a key a text", setOf(ed.JWK(), "key"), "the response is not a JSON Web Key Set"},
		{"empty", setOf(), "the response is not a JSON Web Key Set"},
		{"an empty object", serveJSON("{}"), "the response is not a JSON Web Key Set"},
		{"a kid twice", setOf(ed.JWK(), jwkWith(es, obj{"kid": "new-ed"})), "two keys in the key set have the same kid"},
		{"the same key twice", setOf(ed.JWK(), ed.JWK()), "two keys in the key set have the same kid"},
		{"a kid twice, once of RSA", setOf(ed.JWK(), jwkWith(ed, obj{"kty": "RSA", "n": "AQAB", "e": "AQAB"})), "two keys in the key set have the same kid"},
		{"a shared key under a used kid", setOf(obj{"kty": "oct", "kid": "new-ed", "k": "c2VjcmV0"}, ed.JWK()), "two keys in the key set have the same kid"},
		{"a private key", setOf(es.JWK(), jwkWith(ed, obj{"d": jwkstest.B64(make([]byte, 32))})), "the key set contains a private key: replace that key at the issuer"},
		{"101 keys", setOf(hundred(101)...), "the key set has more than 100 keys"},
		{"256 KiB and a byte", serveJSON(good + strings.Repeat(" ", 256<<10+1-len(good))), "the response is larger than 256 KiB"},
		{"5 MB", serveJSON(good + strings.Repeat(" ", 5<<20)), "the response is larger than 256 KiB"},
		{"5 MB of zip", jwkstest.Text("application/gzip", bytes.Repeat([]byte{0x1f, 0x8b}, 5<<19)), "the response is larger than 256 KiB"},
		{"404", jwkstest.Status(404), "the server returned HTTP 404"},
		{"503", jwkstest.Status(503), "the server returned HTTP 503"},
		{"204", jwkstest.Status(204), "the server returned HTTP 204"},
		{"304", jwkstest.Status(304), "the server returned HTTP 304"},
		{"broken off", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "1000")
			_, _ = w.Write([]byte(good[:20]))
		}), "the connection closed before the response was complete"},
		{"no answer", http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }), "the connection closed before the response was complete"},
	}
	r := newFreshRig(t)
	troubles, goods := 0, 0
	for _, c := range cases {
		r.issuer.Serve(c.answer)
		for range 3 {
			if got := r.refreshFails(); got != c.want {
				t.Errorf("%s: got trouble %q; want %q", c.name, got, c.want)
			}
		}
		troubles++
		if got := r.logs.count(t, logFetchFailed); got != troubles {
			t.Errorf("%s, three times: got %d lines in the log; want %d", c.name, got, troubles)
		}
		if s := r.auth.State(); !slices.Equal(s.Keys, []string{"ed-1", "es-1"}) || !s.Usable || s.TroubleAt != r.clock.Now() {
			t.Errorf("%s: got %+v; want the two keys of before, and since when", c.name, s)
		}
		r.wantCode(c.name+", a host with a key of before", r.ed, "")
		r.clock.Advance(time.Second)

		r.issuer.Publish(r.ed, r.es)
		r.refresh()
		goods++
		if got := r.logs.count(t, logGood); got != goods {
			t.Errorf("%s, over: got %d lines in the log; want %d", c.name, got, goods)
		}
		if s := r.auth.State(); s.Trouble != "" || !s.TroubleAt.IsZero() {
			t.Errorf("%s, over: got %+v; want no trouble", c.name, s)
		}
	}
}

// A key set without a usable key withdraws the earlier keys until the issuer publishes one.
func TestSetsWithoutKeys(t *testing.T) {
	ed, es := jwkstest.NewKey("EdDSA", "new-ed"), jwkstest.NewKey("ES256", "new-es")
	rsa := obj{"kty": "RSA", "kid": "rsa", "n": "AQAB", "e": "AQAB"}
	p256 := elliptic.P256().Params()
	const plainBase64 = "the key set has no usable signing key, because it uses plain or padded base64: the issuer must encode n, e, x and y in base64url without padding"
	off := jwkstest.B64(new(big.Int).Sub(p256.P, big.NewInt(2)).Bytes())
	r := newFreshRig(t)
	for _, c := range []struct {
		name     string
		response http.Handler
		want     string
	}{
		{"no keys", serveJSON(`{"keys":[]}`), noUsableKey},
		{"only a private key", setOf(jwkWith(r.ed, obj{"d": "AA"})), "the key set has a private key and no usable signing key: replace that key at the issuer"},
		{"only a weak RSA key", setOf(rsa), noUsableKey},
		{"only for encryption", setOf(jwkWith(ed, obj{"use": "enc"})), noUsableKey},
		{"use null", setOf(jwkWith(ed, obj{"use": jsonNull})), noUsableKey},
		{"only X25519", setOf(jwkWith(ed, obj{"crv": "X25519"})), noUsableKey},
		{"only P-384", setOf(jwkWith(es, obj{"crv": "P-384"})), noUsableKey},
		{"alg of another", setOf(jwkWith(ed, obj{"alg": "ES256"}), jwkWith(es, obj{"alg": "HS256"})), noUsableKey},
		{"only to sign", setOf(jwkWith(ed, obj{"key_ops": []string{"sign"}})), noUsableKey},
		{"no kid", setOf(jwkWith(ed, obj{"kid": nil}), jwkWith(es, obj{"kid": ""})), noUsableKey},
		{"kid of 129", setOf(jwkWith(ed, obj{"kid": strings.Repeat("k", 129)})), noUsableKey},
		{"31 bytes", setOf(jwkWith(ed, obj{"x": jwkstest.B64(make([]byte, 31))})), noUsableKey},
		{"33 bytes", setOf(jwkWith(ed, obj{"x": jwkstest.B64(make([]byte, 33))})), noUsableKey},
		{"x padded", setOf(jwkWith(ed, obj{"x": ed.JWK()["x"].(string) + "="})), plainBase64},
		{"x missing", setOf(jwkWith(ed, obj{"x": nil}), jwkWith(es, obj{"x": nil})), noUsableKey},
		{"y padded", setOf(jwkWith(es, obj{"y": es.JWK()["y"].(string) + "="})), plainBase64},
		{"RSA in plain base64", setOf(obj{"kty": "RSA", "kid": "rsa", "n": strings.Repeat("/", 344), "e": "AQAB"}), plainBase64},
		{"plain base64 only for encryption", setOf(obj{"kty": "RSA", "kid": "rsa", "use": "enc", "n": strings.Repeat("/", 344), "e": "AQAB"}), noUsableKey},
		{"y missing", setOf(jwkWith(es, obj{"y": nil})), noUsableKey},
		{"not on the curve", setOf(jwkWith(es, obj{"x": off})), noUsableKey},
		{"the point of nothing", setOf(jwkWith(es, obj{"x": jwkstest.B64(make([]byte, 32)), "y": jwkstest.B64(make([]byte, 32))})), noUsableKey},
	} {
		r.issuer.Serve(c.response)
		if got := r.refreshFails(); got != c.want {
			t.Errorf("%s: got trouble %q; want %q", c.name, got, c.want)
		}
		r.wantCode(c.name, r.ed, "KEYS_UNAVAILABLE")
		r.issuer.Serve(jwkstest.Status(500))
		r.restart()
		r.wantCode(c.name+", after a restart", r.ed, "KEYS_UNAVAILABLE")
		if s := r.auth.State(); s.Usable || len(s.Keys) > 0 || s.FetchedAt.IsZero() {
			t.Errorf("%s: got %+v; want a fetched set without keys", c.name, s)
		}
		r.issuer.Publish(r.ed)
		r.refresh()
		r.wantCode(c.name+", after the key returned", r.ed, "")
	}
}

func TestDiscoveredSetWithoutKeys(t *testing.T) {
	r, s := discoveryRig(t, realm)
	s.pages[openID] = metadata(realm, certs)
	r.refresh()
	s.pages[certs] = serveJSON(`{"keys":[]}`)
	r.refreshFails()
	r.wantCode("the last key", r.ed, "KEYS_UNAVAILABLE")
}

// A slow fetch does not overwrite the empty set that another replica has saved, and a replica that
// cannot reach the issuer uses that set.
func TestReplicasShareAnEmptySet(t *testing.T) {
	r := newFreshRig(t)
	other := r.authority(r.options())
	r.issuer.Serve(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		r.clock.Advance(time.Second)
		r.issuer.Serve(serveJSON(`{"keys":[]}`))
		if _, err := other.Refresh(q.Context()); err == nil {
			t.Error("the other replica found a key")
		}
		setOf(r.ed.JWK()).ServeHTTP(w, q)
	}))
	r.refresh()
	r.issuer.Serve(jwkstest.Status(500))
	r.refreshFails()
	r.wantCode("the last key", r.ed, "KEYS_UNAVAILABLE")
}

// The deny list's unknown key starts a second fetch, which has no store to save its result in.
func TestProbeFetchesAgainWithoutStore(t *testing.T) {
	r := newRig(t)
	token := jwkstest.NewKey("EdDSA", "unknown").DenyToken(r.issuer.URL, aud, "list-1", t0)
	lists := httptest.NewServer(jwkstest.Text("text/plain", []byte(token)))
	defer lists.Close()
	o := r.options()
	o.Store, o.DenyURL = nil, lists.URL
	if why, ok := errors.AsType[*relay.Error](jwks.Probe(t.Context(), o)); !ok || why.Code != "TOKEN_KEY" {
		t.Errorf("got %v; want TOKEN_KEY", why)
	}
}

var jsonNull = json.RawMessage("null")

func TestGoodSets(t *testing.T) {
	r := newFreshRig(t)
	ed, es := r.ed.JWK(), r.es.JWK()
	good := string(jwkstest.Set(r.ed, r.es))
	hundred := []any{ed, es}
	for i := range 98 {
		hundred = append(hundred, obj{"kty": "future", "kid": fmt.Sprint(i)})
	}
	for name, answer := range map[string]http.Handler{
		"as it is":                setOf(ed, es),
		"bare":                    setOf(jwkWith(r.ed, obj{"use": nil, "alg": nil}), jwkWith(r.es, obj{"use": nil, "alg": nil})),
		"to verify":               setOf(jwkWith(r.ed, obj{"key_ops": []string{"verify"}}), es),
		"with what is not known":  setOf(jwkWith(r.ed, obj{"x5c": []string{"no certificate"}, "x5u": "http://127.0.0.1:1/", "exp": 1}), es),
		"beside keys for others":  setOf(obj{"kty": "RSA", "kid": "r", "n": "AQAB", "e": "AQAB"}, ed, obj{"kty": "oct", "kid": "o", "k": "AA"}, es, obj{}),
		"beside one that is none": setOf(ed, es, jwkWith(r.ed, obj{"kid": "short", "x": "AAAA"})),
		"100 keys":                setOf(hundred...),
		"256 KiB":                 serveJSON(good + strings.Repeat(" ", 256<<10-len(good))),
		"called HTML":             jwkstest.Text("text/html", []byte(good)),
	} {
		r.issuer.Serve(answer)
		r.refresh()
		if got := r.auth.State().Keys; !slices.Equal(got, []string{"ed-1", "es-1"}) {
			t.Errorf("%s: got keys %q; want ed-1 and es-1", name, got)
		}
		r.wantCode(name, r.ed, "")
		r.wantCode(name, r.es, "")
	}
}

func TestRotation(t *testing.T) {
	r := newFreshRig(t)
	next := jwkstest.NewKey("EdDSA", "ed-2")
	r.issuer.Publish(r.ed, r.es, next)
	r.wantCode("a token with the next key, which nobody told of", next, "")
	r.wantFetches("the start and the next key", 2)
	r.wantCode("the key of before", r.ed, "")

	r.issuer.Publish(next)
	r.wantCode("a key that was removed, before the next fetch", r.ed, "")
	r.refresh()
	r.wantCode("a key that was removed", r.ed, "TOKEN_KEY")
	r.wantCode("another", r.es, "TOKEN_KEY")
	r.wantCode("the one that stays", next, "")
	if detail, err := r.auth.Refresh(context.Background()); err != nil || detail != "1 key" {
		t.Errorf("refresh: got %q, %v; want 1 key", detail, err)
	}
	r.restart()
	r.wantCode("a key that was removed, after a restart", r.ed, "TOKEN_KEY")
	r.wantCode("the one that stays, after a restart", next, "")
}

func TestKidChangesItsKey(t *testing.T) {
	r := newFreshRig(t)
	again := jwkstest.NewKey("EdDSA", "ed-1")
	r.issuer.Publish(again, r.es)
	if detail, err := r.auth.Refresh(context.Background()); err != nil || detail != "2 keys: 0 new, 1 changed, 0 removed" {
		t.Errorf("refresh: got %q, %v", detail, err)
	}
	r.wantCode("the key of before", r.ed, "TOKEN_SIGNATURE")
	r.wantCode("the key of now", again, "")

	other := jwkstest.NewKey("ES256", "ed-1")
	r.issuer.Publish(other, r.es)
	r.refresh()
	r.wantCode("a key of another kind under the kid, the one of before", again, "TOKEN_KEY")
	r.wantCode("a key of another kind under the kid", other, "")
}

// row returns the saved key set from the store.
func (r *rig) row() (row []byte) {
	r.t.Helper()
	err := r.store.View(context.Background(), func(v store.Reader) (err error) {
		row, err = v.State("jwks")
		return err
	})
	if err != nil {
		r.t.Fatalf("read the row: %v", err)
	}
	return row
}

func (r *rig) setRow(row []byte) {
	r.t.Helper()
	err := r.store.Update(context.Background(), func(tx store.Tx) error { return tx.SetState("jwks", row) })
	if err != nil {
		r.t.Fatalf("write the row: %v", err)
	}
}

func TestSavedSet(t *testing.T) {
	r := newRig(t)
	r.issuer.Serve(setOf(r.ed.JWK(), r.es.JWK(), obj{"kty": "oct", "kid": "o", "k": "c2VjcmV0"}))
	r.refresh()
	row := r.row()
	if bytes.Contains(row, []byte("c2VjcmV0")) || bytes.Contains(row, []byte(`"d"`)) || bytes.Contains(row, []byte(`"k"`)) {
		t.Errorf("got the row %s; want public keys only", row)
	}
	r.issuer.Serve(jwkstest.Status(500))
	r.restart()
	r.wantCode("after a restart", r.ed, "")
	if got := r.auth.State(); !got.Usable || got.FetchedAt != t0 || len(got.Keys) != 2 {
		t.Errorf("got %+v; want the saved set", got)
	}
	for name, change := range map[string]func(string) string{
		"another issuer": func(s string) string { return strings.Replace(s, `"issuer":"http`, `"issuer":"x`, 1) },
		"another URL":    func(s string) string { return strings.Replace(s, jwkstest.JWKSPath, "/keys", 1) },
		"half":           func(s string) string { return `{"issuer":7}` },
		"no keys":        func(s string) string { return s[:strings.Index(s, `"keys"`)] + `"keys":[]}` },
		"no time":        func(s string) string { return strings.Replace(s, `"fetched_at"`, `"fetched"`, 1) },
		"of the future":  func(s string) string { return strings.Replace(s, "2026-", "2027-", 1) },
	} {
		changed := change(string(row))
		if changed == string(row) {
			t.Fatalf("%s: nothing changed in %s", name, row)
		}
		r.setRow([]byte(changed))
		r.restart()
		r.wantCode(name, r.ed, "KEYS_UNAVAILABLE")
	}
	r.logs.lines(t)
}

// readOnly is a store whose writes fail.
type readOnly struct{ store.Store }

func (readOnly) Update(context.Context, func(store.Tx) error) error { return store.ErrFull }

func TestSaveFails(t *testing.T) {
	r := newRig(t, func(r *rig) { r.wrap = func(s store.Store) store.Store { return readOnly{s} } })
	r.refresh()
	r.wantCode("a set that could not be saved", r.ed, "")
	if n := r.logs.count(t, "cannot save the key set; will retry"); n != 1 {
		t.Errorf("got %d lines in the log; want 1", n)
	}
}

func TestOptionsRefused(t *testing.T) {
	r := newRig(t)
	for name, change := range map[string]func(*jwks.Options){
		"no issuer":              func(o *jwks.Options) { o.Issuer = "" },
		"no audience":            func(o *jwks.Options) { o.Audience = "" },
		"no store":               func(o *jwks.Options) { o.Store = nil },
		"no URL":                 func(o *jwks.Options) { o.URL = "" },
		"http elsewhere":         func(o *jwks.Options) { o.URL = "http://accounts.example.test/jwks.json" },
		"http to a lookalike":    func(o *jwks.Options) { o.URL = "http://127.0.0.1.example.test/" },
		"another scheme":         func(o *jwks.Options) { o.URL = "file:///etc/passwd" },
		"no host":                func(o *jwks.Options) { o.URL = "https:///jwks.json" },
		"a password":             func(o *jwks.Options) { o.URL = "https://ann:hunter2@accounts.example.test/" },
		"a password, bad":        func(o *jwks.Options) { o.URL = "https://ann:hunter2@accounts example test/" },
		"a fragment":             func(o *jwks.Options) { o.URL = "https://accounts.example.test/#keys" },
		"deny list by http":      func(o *jwks.Options) { o.DenyURL = "http://accounts.example.test/deny" },
		"deny list without host": func(o *jwks.Options) { o.DenyURL = "/deny" },
	} {
		o := r.options()
		change(&o)
		a, err := jwks.New(context.Background(), o)
		if err == nil || a != nil || strings.Contains(err.Error(), "hunter2") || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: got %v, %v; want one line without the address", name, a, err)
		}
	}
	for _, url := range []string{"https://accounts.example.test/jwks.json?v=2", "http://localhost:8080/", "http://[::1]/", "http://127.1.2.3/"} {
		o := r.options()
		o.URL, o.DenyURL = url, ""
		if _, err := jwks.New(context.Background(), o); err != nil {
			t.Errorf("%s: got %v; want it taken", url, err)
		}
	}
}

// Without usable keys, verification returns an Unavailable error instead of rejecting the token.
func TestUnavailable(t *testing.T) {
	r := newRig(t)
	r.issuer.Serve(jwkstest.Status(500))
	g, err := r.auth.Authorize(context.Background(), r.applicant(r.proof(r.ed.Sign(nil, r.claims()))))
	var why *relay.Error
	if !errors.As(err, &why) || why.Kind != relay.Unavailable || why.Reason != "KEYS_UNAVAILABLE" || g.OK {
		t.Errorf("got %+v and %#v; want an error of kind Unavailable", g, err)
	}
	_, err = r.auth.VerifyDenials(context.Background(), r.ed.DenyToken(r.issuer.URL, aud, "list-1", t0))
	if !errors.As(err, &why) || why.Kind != relay.Unavailable || why.Code != "KEYS_UNAVAILABLE" {
		t.Errorf("deny token: got %#v; want an error of kind Unavailable", err)
	}
}
