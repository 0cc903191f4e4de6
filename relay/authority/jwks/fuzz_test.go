package jwks

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rsa"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"testing"
	"time"

	"github.com/lestrrat-go/jwx/v2/jwk"
	"github.com/lestrrat-go/jwx/v2/jws"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority/jwks/jwkstest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	fuzzIss = "https://accounts.example.test"
	fuzzAud = "https://relay.example.test"
)

var fuzzNow = time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)

// noStore stores nothing, because these fuzz targets test only parsing and verification.
type noStore struct{ store.Store }

func (noStore) View(context.Context, func(store.Reader) error) error { return store.ErrNotFound }
func (noStore) Update(context.Context, func(store.Tx) error) error   { return nil }

// withKeys returns an Authority that has fetched these keys.
func withKeys(f testing.TB, keys ...jwkstest.Key) *Authority {
	f.Helper()
	issuer := &jwkstest.Issuer{URL: fuzzIss}
	issuer.Publish(keys...)
	a, err := New(context.Background(), Options{
		Issuer: fuzzIss, Audience: fuzzAud, URL: fuzzIss + jwkstest.JWKSPath,
		Store: noStore{}, Transport: issuer, Now: func() time.Time { return fuzzNow }, Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		f.Fatal(err)
	}
	if _, err := a.Refresh(context.Background()); err != nil {
		f.Fatal(err)
	}
	return a
}

func codesOf(checks []check) (codes []string) {
	for _, c := range checks {
		codes = append(codes, c.code)
	}
	return codes
}

// sameAsTheLibrary fails the test if readToken accepts a non-canonical encoding, or if the
// JWS library reads a different algorithm, key ID or payload.
func sameAsTheLibrary(t *testing.T, s string) {
	tok, ok := readToken(s)
	if !ok {
		return
	}
	if s != string(tok.signed)+"."+jwkstest.B64(tok.sig) {
		t.Fatalf("token %q has another spelling", s)
	}
	if tok.header.extended || len(tok.sig) == 0 || !tok.header.alg.valid || !tok.header.kid.valid {
		return // later checks reject this token anyway
	}
	if _, taken := verifiers[tok.header.alg.value]; !taken {
		return
	}
	msg, err := jws.ParseString(s)
	if err != nil {
		return // the library parses more header fields than readToken
	}
	got := msg.Signatures()[0].ProtectedHeaders()
	if got.Algorithm().String() != tok.header.alg.value || got.KeyID() != tok.header.kid.value {
		t.Fatalf("token %q: we read %q and %q, the library %q and %q",
			s, tok.header.alg.value, tok.header.kid.value, got.Algorithm(), got.KeyID())
	}
	_, body, _ := bytes.Cut(tok.signed, []byte("."))
	if want := jwkstest.B64(msg.Payload()); want != string(body) {
		t.Fatalf("token %q: the library reads another payload", s)
	}
}

// tokens returns valid and nearly valid tokens.
func tokens(h jwkstest.Host, keys ...jwkstest.Key) (all []string) {
	for _, k := range keys {
		claims := h.Claims(fuzzIss, fuzzAud, fuzzNow)
		all = append(all, k.Sign(nil, claims), k.Sign(jwkstest.JSON{"typ": "JWT"}, claims), k.Sign(jwkstest.JSON{"crit": []string{"b64"}, "b64": false}, claims),
			k.Sign(jwkstest.JSON{"alg": "none"}, claims), k.Sign(jwkstest.JSON{"kid": "x\n"}, claims),
			k.DenyToken(fuzzIss, fuzzAud, "list-1", fuzzNow, jwkstest.JSON{"host_fp": "1f3a-09bc-77d0-e214", "until": 1790000000, "reason": "left"}))
	}
	return append(all, "", "..", "a.b.c", `{"payload":"","signatures":[]}`)
}

// Only tokens that the issuer signed admit a host.
func FuzzToken(f *testing.F) {
	host := jwkstest.NewHost()
	ed, es := jwkstest.NewKey("EdDSA", "ed-1"), jwkstest.NewKey("ES256", "es-1")
	rs, ps := jwkstest.NewKey("RS256", "rs-1"), jwkstest.NewKey("PS256", "ps-1")
	a := withKeys(f, ed, es, rs, ps)
	seeds := tokens(host, ed, es, rs, ps)
	for _, s := range seeds {
		f.Add(s)
	}
	known := codesOf(accountChecks)
	f.Fuzz(func(t *testing.T, s string) {
		sameAsTheLibrary(t, s)
		g, _ := a.Authorize(context.Background(), relay.Applicant{
			Key: host.Key.Public(), Challenge: "c", Proof: host.Proof(s, fuzzAud, "c", fuzzNow),
		})
		if g.OK && !slices.Contains(seeds, s) {
			t.Fatalf("granted by %q", s)
		}
		if !g.OK && !slices.Contains(known, g.Code) {
			t.Fatalf("got code %q for %q", g.Code, s)
		}
	})
}

// Whatever claims are signed, every entry of an accepted list names a host or a client.
func FuzzDenyToken(f *testing.F) {
	ed := jwkstest.NewKey("EdDSA", "ed-1")
	a := withKeys(f, ed)
	frame := `{"iss":"` + fuzzIss + `","aud":"` + fuzzAud + `","jti":"j","iat":1790942400,"exp":1790943000,"deny":`
	for _, deny := range []string{
		`[]}`, `[{"host_fp":"1f3a-09bc-77d0-e214"}]}`, `[{"client_id":"c","until":1790942400,"reason":"r"}]}`,
		`[{"client_id":"c","until":"2026-10-03T12:00:00.000Z"},{}]}`, `null}`, `[{"host_fp":""}]}`, `[{"client_id":"\ud800"}]}`,
	} {
		f.Add([]byte(frame+deny), "")
	}
	f.Add([]byte(`{}`), "a.b.c")
	known := codesOf(denyChecks)
	f.Fuzz(func(t *testing.T, claims []byte, s string) {
		if _, err := a.VerifyDenials(context.Background(), s); err == nil {
			t.Fatalf("%q was taken", s)
		}
		list, err := a.VerifyDenials(context.Background(), ed.SignText([]byte(`{"alg":"EdDSA","kid":"ed-1","typ":"mbx-deny+jwt"}`), claims))
		if err != nil {
			if e, ok := err.(*relay.Error); !ok || !slices.Contains(known, e.Code) {
				t.Fatalf("got %#v for %q", err, claims)
			}
			return
		}
		if list.ID == "" || list.IAT.IsZero() || !list.Expires.After(fuzzNow) {
			t.Fatalf("got %+v of %q", list, claims)
		}
		for _, e := range list.Deny {
			if e.HostFP == "" && e.ClientID == "" || e.HostFP != "" && !isFingerprint(e.HostFP) ||
				wire.UTF16Len(e.ClientID) > 200 || wire.UTF16Len(e.Reason) > 200 {
				t.Fatalf("got entry %+v of %q", e, claims)
			}
		}
	})
}

// FuzzClaims signs any claims, and checks an accepted token with another JSON reader.
func FuzzClaims(f *testing.F) {
	host := jwkstest.NewHost()
	ed := jwkstest.NewKey("EdDSA", "ed-1")
	a := withKeys(f, ed)
	a.extraAudiences = []string{"account"}
	// Workers make their own keys, so inputs name the thumbprint by a placeholder.
	claims := host.Claims(fuzzIss, fuzzAud, fuzzNow)
	claims["cnf"] = jwkstest.JSON{"jkt": "JKT"}
	f.Add(jwkstest.Marshal(claims))
	delete(claims, "client_id")
	claims["azp"], claims["aud"], claims["nbf"] = "app", []string{"account", fuzzAud}, 0
	f.Add(jwkstest.Marshal(claims))
	f.Fuzz(func(t *testing.T, doc []byte) {
		doc = bytes.ReplaceAll(doc, []byte("JKT"), []byte(host.Cloud.Public().Thumbprint()))
		token := ed.SignText([]byte(`{"alg":"EdDSA","kid":"ed-1"}`), doc)
		g, _ := a.Authorize(context.Background(), relay.Applicant{
			Key: host.Key.Public(), Challenge: "c", Proof: host.Proof(token, fuzzAud, "c", fuzzNow),
		})
		if !g.OK {
			return
		}
		var got jwkstest.JSON
		dec := json.NewDecoder(bytes.NewReader(doc))
		dec.UseNumber()
		if err := dec.Decode(&got); err != nil {
			t.Fatalf("accepted %q: %v", doc, err)
		}
		audiences, ok := got["aud"].([]any)
		if !ok {
			audiences = []any{got["aud"]}
		}
		audiences = slices.DeleteFunc(audiences, func(aud any) bool { return aud == "account" })
		if len(audiences) != 1 || audiences[0] != fuzzAud || g.ClientID != cmp.Or(got["client_id"], got["azp"]) {
			t.Fatalf("got %+v for %q", g, doc)
		}
	})
}

// FuzzMetadata checks that a remote issuer's document yields only a remote https URL.
func FuzzMetadata(f *testing.F) {
	for _, keysURL := range []string{fuzzIss + "/certs?v=2", "http://127.0.0.1/", "https://a:b@c/#d", "//c"} {
		f.Add(jwkstest.Marshal(jwkstest.JSON{"issuer": fuzzIss, "jwks_uri": keysURL}))
	}
	f.Fuzz(func(t *testing.T, doc []byte) {
		keysURL, err := readMetadata(doc, fuzzIss)
		if err != nil {
			if _, ok := err.(fetchError); !ok {
				t.Fatalf("got %#v for %q", err, doc)
			}
			return
		}
		if u, err := url.Parse(keysURL); err != nil || u.Scheme != "https" || u.User != nil || onLoopback(keysURL) {
			t.Fatalf("got %q for %q", keysURL, doc)
		}
	})
}

// FuzzProof tries arbitrary proofs, and arbitrary certificates signed by the host, with a
// valid token.
func FuzzProof(f *testing.F) {
	host := jwkstest.NewHost()
	ed := jwkstest.NewKey("EdDSA", "ed-1")
	a := withKeys(f, ed)
	token := ed.Sign(nil, host.Claims(fuzzIss, fuzzAud, fuzzNow))
	good := host.Proof(token, fuzzAud, "c", fuzzNow)
	payload, _ := wire.MakeCloudCertificate(host.Key, host.Cloud.Public(), fuzzAud, fuzzNow)
	f.Add([]byte(good), payload)
	f.Add([]byte(`{"token":"","certificate":{"payload":null,"sig":""},"cloud_sig":""}`), []byte(`{"v":1,"type":"cloud-key"}`))
	f.Add([]byte(`null`), bytes.Replace(payload, []byte(`"v":1`), []byte(`"note":"\ud83d\ude00","v":1`), 1))
	f.Add([]byte(`[]`), bytes.Replace(payload, []byte(`"v":1`), []byte(`"v":1,"v":1`), 1))
	known := codesOf(accountChecks)
	f.Fuzz(func(t *testing.T, proof, cert []byte) {
		try := func(proof []byte) bool {
			g, _ := a.Authorize(context.Background(), relay.Applicant{Key: host.Key.Public(), Challenge: "c", Proof: proof})
			if !g.OK && !slices.Contains(known, g.Code) {
				t.Fatalf("got code %q for %q", g.Code, proof)
			}
			return g.OK
		}
		if try(proof) {
			got, ok := readProof(proof)
			want, _ := readProof([]byte(good))
			if !ok || got.token != want.token || got.sig != want.sig || got.cloudSig != want.cloudSig {
				t.Fatalf("granted by %q", proof)
			}
		}
		canonical, err := wire.Canonical(cert)
		if err != nil {
			return
		}
		granted := try(jwkstest.Marshal(jwkstest.JSON{
			"token": token, "certificate": jwkstest.JSON{"payload": json.RawMessage(cert), "sig": host.Key.Sign(canonical)},
			"cloud_sig": wire.SignCloudProof(host.Cloud, "c", host.Key.Public(), fuzzAud),
		}))
		c, err := wire.VerifyCloudCertificate(cert, host.Key.Sign(canonical), host.Key.Public())
		if want := err == nil && c.Aud == fuzzAud && c.CloudPub == host.Cloud.Public(); granted != want {
			t.Fatalf("certificate %q: granted %v; want %v (%v)", cert, granted, want, err)
		}
	})
}

// Parsed keys are unchanged after they are saved and parsed again, and the JWS library
// accepts each of them.
func FuzzKeySet(f *testing.F) {
	ed, es := jwkstest.NewKey("EdDSA", "ed-1"), jwkstest.NewKey("ES256", "es-1")
	f.Add(jwkstest.Set(ed, es))
	f.Add(jwkstest.Set(ed, ed))
	rs := jwkstest.NewKey("RS256", "rs-1")
	f.Add(jwkstest.Set(rs, es))
	f.Add(bytes.Replace(jwkstest.Set(rs), []byte(`"alg":"RS256",`), nil, 1))
	f.Add(jwkstest.Set(rs, rs, ed))
	f.Add([]byte(`{"keys":[{"kty":"oct","kid":"o","k":"c2VjcmV0"},{"kty":"RSA","kid":"r","n":"AQAB","e":"AQAB"}]}`))
	f.Add([]byte(`{"keys":[{"kty":"OKP","crv":"Ed25519","kid":"k","x":"AAAA","d":"AAAA","use":"sig","key_ops":["verify"]}]}`))
	f.Add([]byte(`<!doctype html>`))
	f.Fuzz(func(t *testing.T, doc []byte) {
		keys, err := readKeySet(doc)
		if err != nil {
			if _, ok := err.(fetchError); !ok || keys != nil {
				t.Fatalf("got %v, %#v for %q", keys, err, doc)
			}
			return
		}
		var again struct {
			Keys []publicJWK `json:"keys"`
		}
		for kid, k := range keys {
			if kid != k.jwk.Kid || kid == "" || len(k.algs) == 0 || k.jwk.Kty != "OKP" && k.verifySignature(k.algs[0], []byte("m"), make([]byte, k.sigSize)) {
				t.Fatalf("got key %+v under %q of %q", k, kid, doc)
			}
			if key, ok := k.key.(*rsa.PublicKey); ok && (key.N.BitLen() < 2048 || key.N.BitLen() > 8192 || key.E < 3) {
				t.Fatalf("got an RSA key of %d bits with exponent %d of %q", key.N.BitLen(), key.E, doc)
			}
			if _, err := jwk.ParseKey(jwkstest.Marshal(k.jwk)); err != nil {
				t.Fatalf("key %+v: %v", k.jwk, err)
			}
			again.Keys = append(again.Keys, k.jwk)
		}
		saved, err := readKeySet(jwkstest.Marshal(again))
		if err != nil || len(saved) != len(keys) {
			t.Fatalf("saved and read: got %v, %v; want %v", saved, err, keys)
		}
		for kid, k := range keys {
			if k.jwk != saved[kid].jwk || !slices.Equal(k.algs, saved[kid].algs) {
				t.Fatalf("key %q changed by saving: %+v", kid, saved[kid])
			}
		}
	})
}

// The default transport uses the proxy variables and disables compression.
func TestOwnTransport(t *testing.T) {
	if tr, ok := newFetcher(nil).client.Transport.(*http.Transport); !ok || tr.Proxy == nil || !tr.DisableCompression {
		t.Errorf("got transport %+v; want one that uses the proxy variables and no compression", tr)
	}
}
