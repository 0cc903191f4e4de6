package devissuer

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lestrrat-go/jwx/v2/jwk"
	"github.com/lestrrat-go/jwx/v2/jws"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var t0 = time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)

const relayURL = "https://relay.example"

// rig is an issuer behind a real HTTP server, with a manual clock.
type rig struct {
	t     *testing.T
	o     Options
	i     *Issuer
	url   string
	log   *lockedLog
	clock *testkit.Clock

	mu sync.Mutex // guards i
}

type lockedLog struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

func newRig(t *testing.T, change func(*Options)) *rig {
	t.Helper()
	r := &rig{t: t, clock: testkit.NewClock(t0), log: &lockedLog{}}
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		r.mu.Lock()
		i := r.i
		r.mu.Unlock()
		i.ServeHTTP(w, q)
	}))
	t.Cleanup(srv.Close)
	r.url = srv.URL
	r.o = Options{Dir: t.TempDir(), Base: srv.URL, Relay: relayURL, NoPush: true, Now: r.clock.Now,
		Log: slog.New(slog.NewTextHandler(r.log, &slog.HandlerOptions{Level: slog.LevelDebug}))}
	if change != nil {
		change(&r.o)
	}
	r.open()
	t.Cleanup(func() { testkit.NoError(t, r.i.Close()) })
	return r
}

func (r *rig) open() {
	r.t.Helper()
	i, err := New(r.o)
	testkit.NoError(r.t, err)
	r.mu.Lock()
	r.i = i
	r.mu.Unlock()
}

func (r *rig) restart() {
	r.t.Helper()
	testkit.NoError(r.t, r.i.Close())
	r.open()
}

// response is an endpoint's response.
type response struct {
	t      *testing.T
	status int
	header http.Header
	body   []byte
	v      map[string]any
}

func (a response) text(name string) string {
	a.t.Helper()
	s, ok := a.v[name].(string)
	if !ok {
		a.t.Fatalf("got %s %s; want a text called %s", http.StatusText(a.status), a.body, name)
	}
	return s
}

// wantStatus checks the status and the error code.
func (a response) wantStatus(status int, code string) {
	a.t.Helper()
	got, _ := a.v["error"].(string)
	if a.status != status || got != code {
		a.t.Errorf("got %d %s; want %d %q", a.status, a.body, status, code)
	}
}

func (r *rig) send(method, path, kind, bearer, body string) response {
	r.t.Helper()
	q, err := http.NewRequest(method, r.url+path, strings.NewReader(body))
	testkit.NoError(r.t, err)
	q.Header.Set("Content-Type", kind)
	if bearer != "" {
		q.Header.Set("Authorization", "Bearer "+bearer)
	}
	return r.do(q)
}

func (r *rig) do(q *http.Request) response {
	r.t.Helper()
	resp, err := http.DefaultClient.Do(q)
	testkit.NoError(r.t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	testkit.NoError(r.t, err)
	a := response{t: r.t, status: resp.StatusCode, header: resp.Header, body: body, v: map[string]any{}}
	_ = json.Unmarshal(body, &a.v) // a body that is not JSON leaves v empty
	return a
}

// form posts form values.
func (r *rig) form(path string, v map[string]string) response {
	r.t.Helper()
	u := url.Values{}
	for name, s := range v {
		u.Set(name, s)
	}
	return r.send("POST", path, "application/x-www-form-urlencoded", "", u.Encode())
}

// json posts v as JSON.
func (r *rig) json(path, bearer string, v any) response {
	r.t.Helper()
	doc, err := json.Marshal(v)
	testkit.NoError(r.t, err)
	return r.send("POST", path, "application/json", bearer, string(doc))
}

// host holds a test host's keys and IDs.
type host struct {
	name       string
	key, cloud wire.PrivateKey
	clientID   string
	hostID     string
}

func newHost(t *testing.T, name string) *host {
	t.Helper()
	key, err := wire.GenerateKey()
	testkit.NoError(t, err)
	cloud, err := wire.GenerateKey()
	testkit.NoError(t, err)
	return &host{name: name, key: key, cloud: cloud}
}

// loginForm returns the form that starts the host's login.
func (h *host) loginForm() map[string]string {
	return map[string]string{"client_id": "agentmbx-cli", "host": h.name, "host_fingerprint": h.key.Public().Fingerprint()}
}

func poll(device string) map[string]string {
	return map[string]string{"client_id": "agentmbx-cli", "grant_type": deviceGrant, "device_code": device}
}

// login signs a host in for an account.
func (r *rig) login(h *host, account string) (bearer string) {
	r.t.Helper()
	a := r.form("/device/code", h.loginForm())
	a.wantStatus(200, "")
	_, err := r.i.Approve(a.text("user_code"), account, "")
	testkit.NoError(r.t, err)
	return r.form("/device/token", poll(a.text("device_code"))).text("access_token")
}

// enrolment requests a nonce and returns a valid enrolment body, which tests may modify.
func (r *rig) enrolment(h *host, bearer string) map[string]any {
	r.t.Helper()
	a := r.json("/v1/host/enrolments/challenge", bearer, map[string]string{"host_name": h.name, "host_pub": h.key.Public().String(), "cloud_pub": h.cloud.Public().String()})
	a.wantStatus(200, "")
	nonce := a.text("nonce")
	return map[string]any{
		"host_name": h.name, "host_pub": h.key.Public().String(), "nonce": nonce,
		"certificate": r.certificate(h.key, h.cloud.Public(), r.url), "proof": wire.SignCloudProof(h.cloud, nonce, h.key.Public(), r.url),
	}
}

func (r *rig) certificate(key wire.PrivateKey, cloud wire.PublicKey, aud string) map[string]any {
	payload, sig := wire.MakeCloudCertificate(key, cloud, aud, r.clock.Now())
	return map[string]any{"payload": json.RawMessage(payload), "sig": sig}
}

// enrolled signs a host in and enrols it.
func (r *rig) enrolled(h *host, account string) *host {
	r.t.Helper()
	bearer := r.login(h, account)
	a := r.json("/v1/host/enrolments", bearer, r.enrolment(h, bearer))
	a.wantStatus(200, "")
	h.clientID, h.hostID = a.text("client_id"), a.text("host_id")
	return h
}

// assertionClaims returns the claims of a valid client assertion.
func (r *rig) assertionClaims(h *host) map[string]any {
	now := r.clock.Now().Unix()
	return map[string]any{"iss": h.clientID, "sub": h.clientID, "aud": r.url + "/token", "iat": now, "exp": now + 60, "jti": newSecret()}
}

// compact signs a token without the library, so that tests can use any header and claims.
func compact(key wire.PrivateKey, header, claims any) string {
	part := func(v any) string {
		doc, err := json.Marshal(v)
		if err != nil {
			panic(err)
		}
		return base64.RawURLEncoding.EncodeToString(doc)
	}
	signed := part(header) + "." + part(claims)
	sig, err := wire.DecodeBase64(key.Sign([]byte(signed)))
	if err != nil {
		panic(err)
	}
	return signed + "." + base64.RawURLEncoding.EncodeToString(sig)
}

var edDSA = map[string]any{"alg": "EdDSA", "typ": "JWT"}

// tokenForm returns a valid token request form with change applied.
func (r *rig) tokenForm(h *host, resource string, change map[string]string) map[string]string {
	form := map[string]string{
		"grant_type": "client_credentials", "client_assertion_type": assertionType, "resource": resource,
		"client_assertion": compact(h.cloud, edDSA, r.assertionClaims(h)),
	}
	maps.Copy(form, change)
	return form
}

// verifyToken verifies a token against the published key set, using the JWS library, and decodes it.
func (r *rig) verifyToken(token string) (header, claims map[string]any) {
	r.t.Helper()
	set, err := jwk.Parse(r.send("GET", "/.well-known/jwks.json", "", "", "").body)
	testkit.NoError(r.t, err)
	payload, err := jws.Verify([]byte(token), jws.WithKeySet(set))
	testkit.NoError(r.t, err)
	head, err := base64.RawURLEncoding.DecodeString(token[:strings.Index(token, ".")])
	testkit.NoError(r.t, err)
	testkit.NoError(r.t, json.Unmarshal(head, &header))
	testkit.NoError(r.t, json.Unmarshal(payload, &claims))
	return header, claims
}
