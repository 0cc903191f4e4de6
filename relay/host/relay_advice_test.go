package host

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority/jwks/jwkstest"
	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// wantStep checks that a command, a pass, the status and doctor all give this step.
func (m *member) wantStep(step string) {
	t := m.w.t
	t.Helper()
	_, err := m.relay.connectNow(t.Context())
	testkit.Contains(t, "a command's error", fmt.Sprint(err), step)
	testkit.Contains(t, "a pass", m.tick().Relay.Detail, step)
	testkit.Contains(t, "status", testkit.Must(m.DaemonStatus(t.Context())).Account, step)
	hasCheck(t, m.doctor(), LevelWarn, "relay", step)
}

// The machine sleeps past its token's life after each request of an enrolment in turn.
func TestSleepCausesNoBackoff(t *testing.T) {
	w := newHosted(t)
	for n, more := int32(1), true; more; n++ {
		alpha := w.member(fmt.Sprint("request", n))
		happened := w.relay.interrupt(n, func() {
			w.clock.Advance(time.Hour)
			alpha.issueToken(nil)
		})
		state := alpha.relayPassOnly().State
		more = happened()
		testkit.Equal(t, fmt.Sprintf("request %d: %s is a failure", n, state), hostdb.IsUnusable(state), false)
		testkit.Equal(t, fmt.Sprintf("request %d: the next pass", n), alpha.relayPassOnly().State, hostdb.RelayOK)
		testkit.Equal(t, "suspected restores", alpha.auditCount("relay.rewind"), 0)
	}
}

func TestLoggedOutHostNamesLogin(t *testing.T) {
	w := newHosted(t)
	alpha := w.member("alpha")
	alpha.tick()
	testkit.Must(alpha.RotateKey(t.Context()))
	alpha.tick()
	alpha.sql("UPDATE sessions SET source = 'login'") // the test issuer has no sign-in endpoints
	file, login := alpha.opts.TokenFile, "run agentmbx login --base-url "+w.issuer.URL
	alpha.opts.TokenFile = ""
	alpha.reopen()
	testkit.Equal(t, "status while the session lasts", testkit.Must(alpha.DaemonStatus(t.Context())).Account, "")

	w.clock.Advance(time.Hour)
	testkit.Contains(t, "status before any contact", testkit.Must(alpha.DaemonStatus(t.Context())).Account, login)
	hasCheck(t, alpha.doctor(), LevelWarn, "session", login)
	alpha.wantStep(login)
	writeLogin(alpha, "https://other.example")
	alpha.wantStep("to switch to the relay of its sign-in, run agentmbx relay set")

	alpha.opts.TokenFile = file
	alpha.reopen()
	alpha.relay.tokens.waitLonger()
	alpha.issueToken(nil)
	alpha.connect()
	testkit.Equal(t, "suspected restores", alpha.auditCount("relay.rewind"), 0)
}

func (m *member) denyAtIssuer() {
	m.w.relay.change(func(tx store.Tx) error {
		return tx.AddDenial(store.Denial{ClientID: "client-" + m.Name(), Reason: "lost", Source: relay.SourceIssuer, AddedAt: m.w.clock.Now()})
	})
}

func TestDenialBetweenPassesIsNoRestore(t *testing.T) {
	alpha := newHosted(t).member("alpha")
	alpha.tick()
	alpha.denyAtIssuer()
	testkit.Equal(t, "state", alpha.relayPassOnly().State, hostdb.RelayDenied)
	alpha.w.clock.Advance(time.Minute)
	alpha.issueToken(jwkstest.JSON{"client_id": "new"})
	testkit.Equal(t, "state with a new credential", alpha.tick().Relay.State, hostdb.RelayOK)
	testkit.Equal(t, "signs of lost data", alpha.auditCount("relay.rewind")+alpha.auditCount("relay.enrolment_lost"), 0)
}

func TestOutageDuringTheCheckForADenialIsNoRestore(t *testing.T) {
	for _, status := range []int{http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable} {
		t.Run(http.StatusText(status), func(t *testing.T) {
			alpha := newHosted(t).member("alpha")
			alpha.tick()
			alpha.denyAtIssuer()
			alpha.w.relay.on("GET", "/v2/relay/items", func(out http.ResponseWriter, _ *http.Request, _ http.Handler) { out.WriteHeader(status) })
			testkit.Equal(t, "state", alpha.relayPassOnly().State, hostdb.RelayUnavailable)
			testkit.Equal(t, "signs of lost data", alpha.auditCount("relay.rewind")+alpha.auditCount("relay.enrolment_lost"), 0)
		})
	}
}

func TestReplacedHostNeedsNoOperator(t *testing.T) {
	w := newHosted(t)
	old, next := w.member("laptop"), w.member("laptop")
	old.tick()
	old.denyAtIssuer()
	next.issueToken(jwkstest.JSON{"client_id": "new"})
	next.connect()
	old.tick()
	hasCheck(t, old.doctor(), LevelFail, "identity", "was replaced or revoked", "join under another name")
	hasCheck(t, old.doctor(), LevelWarn, "relay", "sign in and join as a new host")
	testkit.Equal(t, "leaving", testkit.Must(old.Leave(t.Context(), false)).Enrolment, EnrolmentEnded)
}

func TestHostThatTheIssuerDenied(t *testing.T) {
	w := newHosted(t)
	alpha := w.member("alpha")
	alpha.tick()
	s := alpha.relay.sessions.current()
	alpha.denyAtIssuer()
	_, err := s.receiveMail(t.Context(), 0, &RelayReport{})
	testkit.Equal(t, "cause during the session", err.(*relayError).cause, hostdb.CauseIssuerDenied)
	alpha.wantStep("replace cloud.key in this host's home, and make MBX_ACCOUNT_TOKEN_FILE provide")
	testkit.Equal(t, "state", alpha.relayRow().State, hostdb.RelayDenied)

	testkit.NoError(t, os.Rename(filepath.Join(w.member("spare").opts.Home, account.KeyFile), filepath.Join(alpha.opts.Home, account.KeyFile)))
	alpha.cloud = testkit.Must(account.ReadKey(alpha.opts.Home))
	w.clock.Advance(time.Minute)
	alpha.issueToken(jwkstest.JSON{"client_id": "new"})
	testkit.Equal(t, "state with a new credential", alpha.tick().Relay.State, hostdb.RelayOK)
}

// replaceIssuer makes the relay's info have text in place of its issuer member.
func (w *hosted) replaceIssuer(text string) {
	w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		response := httptest.NewRecorder()
		relay.ServeHTTP(response, in)
		refusing(response.Code, strings.Replace(response.Body.String(), `,"issuer":"`+w.issuer.URL+`"`, text, 1))(out, in, relay)
	})
}

func TestTakenName(t *testing.T) {
	w := newHosted(t)
	old, next := w.member("laptop"), w.member("laptop")
	old.tick()
	next.wantStep("revoke it at the accounts issuer or run agentmbx leave on it; to keep both, run agentmbx join LINK --name NAME")
	pair(next.testHost, w.host("desk"), false)
	next.wantStep("to keep both, set up a new host with agentmbx init --name NAME --home DIR")
	for range 3 {
		w.clock.Advance(conflictRetry)
		next.tick()
		testkit.Equal(t, "backoff", time.UnixMilli(next.relayRow().HoldUntil).Sub(w.clock.Now()), conflictRetry)
	}

	w.replaceIssuer("")
	next.wantStep("ask the operator of this older relay to run agentmbx relay admin hosts revoke laptop")
	testkit.Must(w.relay.Relay.RevokeHost(t.Context(), old.Key(), relay.Action{Actor: "test", Reason: "replaced"}))
	next.reopen()
	next.runOnce()
	testkit.Equal(t, "state in a new process", next.relayRow().State, hostdb.RelayOK)
}

func TestAdviceQuotesOnlyAPlainIssuerURL(t *testing.T) {
	w := newHosted(t)
	alpha := w.member("alpha")
	alpha.opts.TokenFile = ""
	alpha.reopen()
	for _, issuer := range []string{
		`null`, `7`, `"http://accounts.example"`, `"https://accounts.example/a;b"`, `"https://accounts.example/two words"`,
		`"https://accounts.example/\u001b[2J"`, `"https://accounts.example/` + strings.Repeat("a", 300) + `"`,
	} {
		w.replaceIssuer(`,"issuer":` + issuer)
		alpha.wantStep("run agentmbx login --base-url URL with the URL of")
	}
}
