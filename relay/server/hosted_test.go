package server_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// stubIssuer reads a proof as the session's end in Unix milliseconds. It reads a deny token
// as either an unsigned deny list or an error code to return.
type stubIssuer struct{}

func (stubIssuer) Authorize(_ context.Context, a relay.Applicant) (relay.Grant, error) {
	var ms int64
	if json.Unmarshal(a.Proof, &ms) != nil {
		return relay.Grant{Code: "TOKEN_AUDIENCE", Reason: "the token is for another relay"}, nil
	}
	return relay.Grant{OK: true, By: "account-token", Account: "acme", ClientID: "c-1", SessionEnds: time.UnixMilli(ms)}, nil
}

func (stubIssuer) VerifyDenials(_ context.Context, token string) (l relay.DenyList, err error) {
	kinds := map[string]relay.Kind{"TOKEN_SIGNATURE": relay.Unauthorized, "TOKEN_CLAIMS": relay.BadRequest, "KEYS_UNAVAILABLE": relay.Unavailable}
	if k, ok := kinds[token]; ok {
		return l, &relay.Error{Kind: k, Code: token, Text: "no"}
	}
	if len(token) > 16<<10 {
		return l, &relay.Error{Kind: relay.BadRequest, Code: "TOKEN_SIZE", Text: "no"}
	}
	err = json.Unmarshal([]byte(token), &l)
	return l, err
}

func hosted(s *setup) { s.Authority = stubIssuer{} }

func (r *rig) deny(token any) *reply { return r.call(nil, "POST", "/v2/relay/deny", m{"token": token}) }

func denyList(id string, iat time.Time, entries ...relay.DenyEntry) string {
	return string(testkit.Must(json.Marshal(relay.DenyList{ID: id, IAT: iat, Expires: iat.Add(time.Hour), Deny: entries})))
}

func (r *rig) tryEnrolWith(h *wiretest.Host, proof any) *reply {
	body := enrolBody(h, r.challenge(h))
	body["proof"] = proof
	return r.call(nil, "POST", "/v1/relay/enrol", body)
}

func TestSessionsOverHTTP(t *testing.T) {
	r := newRig(t, hosted)
	alpha := wiretest.NewHost("alpha")
	r.tryEnrolWith(alpha, "none").wantStatus(403).wantBody(`{"error":"TOKEN_AUDIENCE: the token is for another relay","code":"DENIED","reason":"TOKEN_AUDIENCE"}`)
	r.tryEnrolWith(alpha, t0.Add(time.Minute).UnixMilli()).wantStatus(200)
	calls := func(status int, code string) {
		t.Helper()
		for _, c := range [][2]string{{"GET", "/v2/relay/items?after=0"}, {"GET", "/v1/relay/messages?after=0"}, {"GET", "/v2/relay/nothing"}} {
			p := r.call(alpha, c[0], c[1], nil)
			if c[1] == "/v2/relay/nothing" && status == 200 {
				p.wantStatus(404)
			} else if code == "" {
				p.wantStatus(status)
			} else {
				p.wantStatus(status, code)
			}
		}
	}
	calls(200, "")
	r.Clock.Advance(time.Minute)
	calls(401, "SESSION_EXPIRED")
	if p := r.call(alpha, "GET", "/v2/relay/info", nil).wantStatus(200); strings.Contains(string(p.body), `"you"`) {
		t.Errorf("info: got %s; want the unsigned response", p.body)
	}
	r.tryEnrolWith(alpha, t0.Add(time.Hour).UnixMilli()).wantStatus(200)
	calls(200, "")
	r.deny(denyList("l-1", t0, relay.DenyEntry{HostFP: alpha.Pub().Fingerprint(), Reason: "gone"})).wantStatus(200).wantBody(`{"added":1}`)
	r.Clock.Advance(2 * time.Hour)
	calls(401, "DENIED") // a denial takes precedence over an expired session
}

// A 0.5.x host has no token, and tries to enrol every 2 seconds.
func TestHostsWithoutATokenLeaveTheEnrolmentLimit(t *testing.T) {
	r := newRig(t, hosted)
	refused := []*wiretest.Host{wiretest.NewHost("one"), wiretest.NewHost("two")}
	for pass := range 90 {
		for _, h := range refused {
			if p := r.call(nil, "POST", "/v1/relay/challenge", m{"host": h.Name, "pubkey": h.Pub()}); p.status == 200 {
				p = r.call(nil, "POST", "/v1/relay/enrol", enrolBody(h, p.json()["challenge"].(string)))
				testkit.Equal(t, "refused", p.status == 403 || p.status == 429, true)
			}
		}
		if pass%10 == 9 {
			r.tryEnrolWith(wiretest.NewHost(fmt.Sprint("new-", pass)), t0.Add(time.Hour).UnixMilli()).wantStatus(200)
		}
		r.Clock.Advance(2 * time.Second)
	}
}

func TestDenyOverHTTP(t *testing.T) {
	r := newRig(t, hosted, noRates)
	r.deny(denyList("l-1", t0, relay.DenyEntry{ClientID: "c-9"})).wantStatus(200).wantBody(`{"added":1}`)
	r.deny(denyList("l-1", t0, relay.DenyEntry{ClientID: "c-9"})).wantStatus(409, "SEEN")
	r.deny(denyList("l-0", t0.Add(-time.Second))).wantStatus(409, "OLDER")
	r.deny("TOKEN_SIGNATURE").wantStatus(401, "TOKEN_SIGNATURE")
	r.deny("TOKEN_CLAIMS").wantStatus(400, "TOKEN_CLAIMS")
	r.deny("KEYS_UNAVAILABLE").wantStatus(503, "KEYS_UNAVAILABLE")
	for _, bad := range []any{"", nil, 1, []string{"x"}} {
		r.deny(bad).wantStatus(400, "BAD_TOKEN")
	}
	r.call(nil, "POST", "/v2/relay/deny", `{"token":"a","token":"b"}`).wantStatus(400, "BAD_JSON")
	r.call(nil, "POST", "/v2/relay/deny", `{`).wantStatus(400, "BAD_JSON")
	r.deny(strings.Repeat("x", 64<<10)).wantStatus(413, "TOO_LARGE")
	r.call(nil, "GET", "/v2/relay/deny", nil).wantStatus(401)
}

func TestDenyIsRateLimited(t *testing.T) {
	r := newRig(t, hosted, limits(func(l *relay.Limits) { l.EnrolPerMinute = 2 }))
	r.deny("TOKEN_CLAIMS").wantStatus(400)
	r.deny("TOKEN_CLAIMS").wantStatus(400)
	r.deny(denyList("l-1", t0)).wantStatus(429, "RATE")
}

// Without an issuer, the deny endpoint behaves like an unknown path.
func TestDenyWithoutIssuer(t *testing.T) {
	r := newRig(t)
	alpha := r.enrol("alpha")
	r.deny(denyList("l-1", t0)).wantStatus(401)
	r.call(alpha, "POST", "/v2/relay/deny", m{"token": denyList("l-1", t0)}).wantStatus(404, "NOT_FOUND")
}

// singleTokenIssuer is an issuer that accepts only one deny token.
type singleTokenIssuer struct {
	stubIssuer
	token string
}

func (i singleTokenIssuer) VerifyDenials(ctx context.Context, token string) (l relay.DenyList, err error) {
	if token != i.token {
		return l, &relay.Error{Kind: relay.Unauthorized, Code: "TOKEN_SIGNATURE", Text: "no"}
	}
	return i.stubIssuer.VerifyDenials(ctx, token)
}

// FuzzDeny sends arbitrary bodies to the deny endpoint, which must respond with 200 or 4xx.
func FuzzDeny(f *testing.F) {
	good := denyList("l-1", t0, relay.DenyEntry{ClientID: "c-9"})
	r := newRig(f, noRates, func(s *setup) { s.Authority = singleTokenIssuer{token: good} })
	for _, body := range []any{
		m{"token": good}, m{"token": ""}, m{"token": 1}, m{"token": "x"}, m{}, `{"token":"a","token":"b"}`, `{`, `[]`, ``,
		`{"token":"\ud800"}`, `{"Token":"x"}`, `{"token":{"token":"x"}}`,
	} {
		f.Add(encode(body))
	}
	handler := r.server
	f.Fuzz(func(t *testing.T, body []byte) {
		q := httptest.NewRequest("POST", "/v2/relay/deny", bytes.NewReader(body))
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, q)
		if w.Code != 200 && (w.Code < 400 || w.Code >= 500) {
			t.Errorf("%q: got %d %s", body, w.Code, w.Body)
		}
	})
}
