package host

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/authority/jwks/jwkstest"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The session with a hosted relay is renewed before it expires, without republishing keys
// or having a request refused.
func TestSessionIsRenewedBeforeItsEnd(t *testing.T) {
	w := newHosted(t)
	alpha := w.member("alpha")
	calls := w.relay.listen(nil)
	testkit.Equal(t, "state", alpha.tick().Relay.State, hostdb.RelayOK)
	row := alpha.sessionRow()
	testkit.Equal(t, "ends", row.Ends, t0.Add(10*time.Minute).UnixMilli())
	testkit.Equal(t, "renewed at", row.RenewAt, t0.Add(8*time.Minute).UnixMilli())

	w.clock.Advance(8*time.Minute - time.Second)
	alpha.tick()
	testkit.Equal(t, "enrolments before it is time", calls.count("POST /v1/relay/enrol"), 1)
	w.clock.Advance(time.Second)
	alpha.tick()
	testkit.Equal(t, "the same token: enrolments", calls.count("POST /v1/relay/enrol"), 1)
	testkit.Contains(t, "why", alpha.sessionRow().RenewError, "MBX_ACCOUNT_TOKEN_FILE still returns the token that expires at 2026-10-02T12:10:00.000Z")
	w.clock.Advance(30 * time.Second)
	alpha.issueToken(nil)
	testkit.Equal(t, "state", alpha.tick().Relay.State, hostdb.RelayOK)
	testkit.Equal(t, "enrolments", calls.count("POST /v1/relay/enrol"), 2)
	row = alpha.sessionRow()
	testkit.Equal(t, "ends", row.Ends, w.clock.Now().Add(10*time.Minute).UnixMilli())
	testkit.Equal(t, "renewal error", row.RenewError, "")
	w.clock.Advance(5 * time.Minute) // past the first session's expiry
	testkit.Equal(t, "state", alpha.tick().Relay.State, hostdb.RelayOK)
	testkit.Equal(t, "sealing keys published", calls.count("POST /v2/relay/enc-key"), 1)
	testkit.Equal(t, "noted", alpha.auditCount("relay.enrolled")+alpha.auditCount("relay.enrolment_lost"), 1)

	e := Options{Home: alpha.opts.Home}
	if data := string(testkit.Must(os.ReadFile(e.Home + "/host.db"))); strings.Contains(data, strings.TrimSpace(string(testkit.Must(os.ReadFile(alpha.opts.TokenFile))))) {
		t.Error("the database holds a token")
	}
}

// A daemon tick that would otherwise skip the relay contacts it when the session is due for
// renewal.
func TestQuietTicksRenewTheSession(t *testing.T) {
	w := newHosted(t)
	alpha := w.member("alpha")
	alpha.tick()
	testkit.Equal(t, "fresh", alpha.relay.isFresh(alpha.relay.sessions.current()), true)
	alpha.issueToken(jwkstest.JSON{"exp": w.clock.Now().Add(20 * time.Second).Unix()})
	w.clock.Advance(9*time.Minute + 50*time.Second)
	alpha.issueToken(jwkstest.JSON{"exp": w.clock.Now().Add(25 * time.Second).Unix()})
	alpha.tick() // this session lasts 25 s and is due for renewal after 20 s
	w.clock.Advance(9 * time.Second)
	testkit.Equal(t, "fresh before", alpha.relay.isFresh(alpha.relay.sessions.current()), true)
	alpha.tick()
	w.clock.Advance(9 * time.Second)
	alpha.tick()
	w.clock.Advance(2 * time.Second)
	testkit.Equal(t, "fresh when it is time", alpha.relay.isFresh(alpha.relay.sessions.current()), false)
}

// If the session expires during any request, no mail is lost or duplicated. The next pass
// enrols again without a backoff and continues.
func TestSessionEndsInMidCall(t *testing.T) {
	for _, call := range []string{
		"GET /v2/relay/enc-key", "POST /v2/relay/items", "GET /v2/relay/items", "POST /v2/relay/ack",
		"POST /v2/relay/items answered", "GET /v2/relay/items answered", "POST /v2/relay/ack answered",
	} {
		t.Run(call, func(t *testing.T) {
			quickCases(t, call, "GET /v2/relay/items", "POST /v2/relay/items answered")
			w := newHosted(t)
			alpha, beta := w.member("alpha"), w.member("beta")
			pair(alpha.testHost, beta.testHost, false)
			beta.tick()
			alpha.issueToken(jwkstest.JSON{"exp": w.clock.Now().Add(time.Minute).Unix()})
			alpha.tick()
			// Receive and ack one message first, so that the queue position is not zero.
			first := beta.sendByRelay(alpha.testHost, "earlier")
			testkit.Equal(t, "received", alpha.tick().Relay.Received, 1)
			in := beta.sendByRelay(alpha.testHost, "in")
			alpha.send(beta.testHost, "out")
			alpha.lanFailedTwice()

			what, answered := strings.CutSuffix(call, " answered")
			over := false
			w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
				out.Header().Set("Date", w.clock.Now().Format(http.TimeFormat))
				hit := !over && in.Header.Get(wire.HeaderHost) == "alpha" && in.Method+" "+in.URL.Path == what
				if hit && !answered {
					over = true
					w.clock.Advance(time.Minute)
				}
				relay.ServeHTTP(out, in)
				if hit && answered { // expire the session before the next request
					over = true
					w.clock.Advance(time.Minute)
				}
			})
			r := alpha.relayPassOnly()
			if !over {
				t.Fatal("no such call was made")
			}
			if r.State != hostdb.RelaySessionExpired && !(answered && r.State == hostdb.RelayOK) {
				t.Errorf("state: got %s; want %s", r.State, hostdb.RelaySessionExpired)
			}
			for _, m := range []*member{alpha, beta} {
				m.issueToken(nil)
				testkit.Equal(t, m.Name()+"'s state then", m.tick().Relay.State, hostdb.RelayOK)
			}
			for range 3 {
				w.clock.Advance(30 * time.Second)
				alpha.lanFailedTwice()
				alpha.tick()
				beta.tick()
			}
			testkit.Equal(t, "alpha's inbox", alpha.inbox(), 2)
			testkit.Equal(t, "beta's inbox", beta.inbox(), 1)
			testkit.Equal(t, "outbox", alpha.outbox()+beta.outbox(), 0)
			for _, msg := range []string{first, in} {
				testkit.Equal(t, "beta's mail", beta.sentState(msg), "settled")
			}
			testkit.Equal(t, "alpha's mail", alpha.testHost.queryValue[string]("SELECT group_concat(DISTINCT state) FROM relay_sent"), "settled")
			testkit.Equal(t, "quarantined", alpha.testHost.queryValue[int64]("SELECT count(*) FROM quarantine"), 0)
			testkit.Equal(t, "went back in time", alpha.auditCount("relay.rewind")+alpha.auditCount("relay.epoch_changed"), 0)
			testkit.Equal(t, "lost enrolments", alpha.auditCount("relay.enrolment_lost"), 0)
		})
	}
}

// A waiting long poll ends when the session expires. Later mail is received in the next session.
func TestSessionEndsWhileALongPollWaits(t *testing.T) {
	const life, left = 5 * time.Second, 300 * time.Millisecond
	w := newHosted(t)
	ends := w.clock.Now().Add(life)

	// The poll waits in real time for what is left of the session. The clock moves when the
	// relay next reads it, so the poll cannot end before it has moved.
	var began atomic.Pointer[time.Time]
	w.relay.Stop()
	w.relay.Now = func() time.Time {
		if at := began.Load(); at != nil && time.Since(*at) >= left && w.relay.Relay.LongPolls() > 0 {
			w.clock.Set(ends)
		}
		return w.clock.Now()
	}
	w.relay.Start()

	alpha, beta := w.member("alpha"), w.member("beta")
	pair(alpha.testHost, beta.testHost, false)
	beta.tick()
	alpha.issueToken(jwkstest.JSON{"exp": ends.Unix()})
	alpha.tick()
	s := alpha.relay.sessions.current()

	w.clock.Advance(life - left)
	began.Store(new(time.Now()))
	_, err := s.receiveMail(context.Background(), 25*time.Second, &RelayReport{})
	began.Store(nil)
	testkit.Equal(t, "the poll waited until the session's end", w.clock.Now().Equal(ends), true)
	if failure, is := err.(*relayError); !is || failure.state != hostdb.RelaySessionExpired {
		t.Fatalf("got %v; want the session over", failure)
	}
	beta.sendByRelay(alpha.testHost, "late")
	alpha.issueToken(nil)
	r := alpha.tick().Relay
	testkit.Equal(t, "state", r.State, hostdb.RelayOK)
	testkit.Equal(t, "received", r.Received, 1)
}

// The relay's reason for refusing a token determines the host's backoff.
func TestRefusedTokens(t *testing.T) {
	for _, tt := range []struct {
		name, reason, state string
		prepare             func(m *member)
		waits               []time.Duration // backoff after each successive refusal
	}{
		{"none", "PROOF_MISSING", hostdb.RelayEnrolFailed, func(m *member) { m.opts.TokenFile = ""; m.reopen() }, []time.Duration{time.Minute, 2 * time.Minute}},
		{"of another relay", "TOKEN_AUDIENCE", hostdb.RelayEnrolFailed, func(m *member) { m.issueToken(jwkstest.JSON{"aud": "https://api.example"}) }, []time.Duration{time.Minute, 2 * time.Minute}},
		{"too old", "TOKEN_EXPIRED", hostdb.RelayEnrolFailed, func(m *member) {
			m.issueToken(jwkstest.JSON{"iat": t0.Add(-time.Hour).Unix(), "exp": t0.Add(-50 * time.Minute).Unix()})
		}, []time.Duration{time.Minute, 2 * time.Minute}},
		{"of another cloud key", "TOKEN_BINDING", hostdb.RelayEnrolFailed, func(m *member) { m.cloud = testkit.Must(wire.GenerateKey()); m.issueToken(nil) }, []time.Duration{time.Minute, 2 * time.Minute}},
		{"no keys", "KEYS_UNAVAILABLE", hostdb.RelayKeysUnavailable, func(m *member) { m.hosted.issuer.Serve(jwkstest.Status(500)) }, []time.Duration{time.Minute, time.Minute, time.Minute}},
		{"denied", "", hostdb.RelayDenied, func(m *member) { deny(m) }, []time.Duration{time.Minute, 2 * time.Minute}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := newHosted(t)
			alpha := w.member("alpha")
			tt.prepare(alpha)
			for i, wait := range tt.waits {
				before := w.clock.Now()
				r := alpha.tick().Relay
				testkit.Equal(t, fmt.Sprint(i, ": state"), r.State, tt.state)
				testkit.Contains(t, "detail", r.Detail, tt.reason)
				testkit.Equal(t, "reason", alpha.sessionRow().Reason, tt.reason)
				testkit.Equal(t, "backoff", time.UnixMilli(alpha.relayRow().HoldUntil).Sub(before), wait)
				w.clock.Advance(wait)
			}
		})
	}
}

// deny puts a host on the relay's deny list.
func deny(m *member) {
	m.w.t.Helper()
	m.w.relay.change(func(tx store.Tx) error {
		return tx.AddDenial(store.Denial{HostFP: m.Key().Fingerprint(), Reason: "left the company", Source: "test", AddedAt: m.w.clock.Now()})
	})
}

// A host that is denied during a session reports the reason and still delivers over the LAN.
func TestDeniedWhileInUse(t *testing.T) {
	w := newHosted(t)
	alpha, beta := w.member("alpha"), w.member("beta")
	pair(alpha.testHost, beta.testHost, true)
	alpha.tick()
	beta.tick()
	s := alpha.relay.sessions.current()
	deny(alpha)
	var report RelayReport
	_, err := s.receiveMail(context.Background(), 0, &report)
	if failure, is := err.(*relayError); !is || failure.state != hostdb.RelayDenied || !failure.hold || !strings.Contains(failure.detail, "left the company") {
		t.Errorf("got %v; want denied with the reason, and a hold", err)
	}
	r := alpha.tick()
	testkit.Equal(t, "state", r.Relay.State, hostdb.RelayDenied)
	testkit.Contains(t, "detail", r.Relay.Detail, "left the company")
	alpha.send(beta.testHost, "hello")
	testkit.Equal(t, "over the LAN", alpha.tick().LAN.Sent, 1)
}

// A failing token source does not affect the current session. Once that expires, the host
// retries the source every 30 seconds.
func TestTokenSourceFails(t *testing.T) {
	w := newHosted(t)
	alpha, beta := w.member("alpha"), w.member("beta")
	pair(alpha.testHost, beta.testHost, false)
	beta.tick()
	alpha.tick()
	testkit.NoError(t, os.Remove(alpha.opts.TokenFile))
	w.clock.Advance(9 * time.Minute)
	beta.issueToken(nil)
	beta.sendByRelay(alpha.testHost, "hello")
	r := alpha.tick().Relay
	testkit.Equal(t, "state", r.State, hostdb.RelayOK)
	testkit.Equal(t, "received", r.Received, 1)
	testkit.Contains(t, "why", alpha.sessionRow().RenewError, "MBX_ACCOUNT_TOKEN_FILE: ")

	w.clock.Advance(2 * time.Minute)
	calls := w.relay.listen(nil)
	r = alpha.tick().Relay
	testkit.Equal(t, "state", r.State, hostdb.RelayNoToken)
	testkit.Equal(t, "backoff", time.UnixMilli(alpha.relayRow().HoldUntil).Sub(w.clock.Now()), 30*time.Second)
	alpha.tick()
	testkit.Equal(t, "calls meanwhile", calls.count("GET /v2/relay/info"), 1)
	testkit.Equal(t, "enrolments", calls.count("POST /v1/relay/enrol"), 0)
	alpha.issueToken(nil)
	w.clock.Advance(30 * time.Second)
	testkit.Equal(t, "state", alpha.tick().Relay.State, hostdb.RelayOK)
}

func TestExpiredTokenIsNotSentAgain(t *testing.T) {
	w := newHosted(t)
	alpha := w.member("alpha")
	alpha.tick()
	w.clock.Advance(11 * time.Minute)
	calls := w.relay.listen(nil)
	r := alpha.tick().Relay
	testkit.Equal(t, "state", r.State, hostdb.RelayNoToken)
	testkit.Contains(t, "detail", r.Detail, "still returns the token that expired at 2026-10-02T12:10:00.000Z")
	testkit.Equal(t, "enrolments", calls.count("POST /v1/relay/enrol"), 0)
}

// If the relay refuses a session that it has just created, the host backs off.
func TestSessionExpiresRightAfterEnrolling(t *testing.T) {
	w := newHosted(t)
	alpha := w.member("alpha")
	w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		if in.URL.Path == "/v2/relay/enc-key" {
			out.Header().Set("Date", w.clock.Now().Format(http.TimeFormat))
			out.WriteHeader(http.StatusUnauthorized)
			fmt.Fprint(out, `{"error":"over","code":"SESSION_EXPIRED"}`)
			return
		}
		relay.ServeHTTP(out, in)
	})
	testkit.Equal(t, "state", alpha.tick().Relay.State, hostdb.RelayRefused)
	testkit.Equal(t, "backoff", time.UnixMilli(alpha.relayRow().HoldUntil).Sub(w.clock.Now()), time.Minute)
}

// The host sends no token to a relay that uses the host-key authority, and tracks no
// session expiry for it.
func TestNoTokenForAHostKeyRelay(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	var enrolled []string
	w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		if in.URL.Path == "/v1/relay/enrol" {
			body := testkit.Must(io.ReadAll(in.Body))
			enrolled = append(enrolled, string(body))
			in.Body = io.NopCloser(bytes.NewReader(body))
		}
		relay.ServeHTTP(out, in)
	})
	testkit.Equal(t, "state", alpha.tick().Relay.State, hostdb.RelayOK)
	if len(enrolled) != 1 || strings.Contains(enrolled[0], "proof") {
		t.Errorf("got %q; want one enrolment without a proof", enrolled)
	}
	testkit.Equal(t, "sessions that end", alpha.queryValue[int64]("SELECT count(*) FROM sessions WHERE ends + renew_at > 0"), 0)
}
