package host

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var approver = relay.Action{Actor: "ann"}

func newApprovalWorld(t *testing.T) *world {
	w := newWorld(t)
	w.relay.Stop()
	w.relay.RequireApproval = true
	w.relay.Start()
	return w
}

func (r *testRelay) approve(h *testHost) {
	testkit.Must(r.Relay.Approve(r.w.t.Context(), []wire.PublicKey{h.Key()}, nil, approver))
}

func (r *testRelay) invite() wire.Invite {
	_, token, err := r.Relay.CreateInvite(r.w.t.Context(), 1, time.Hour, approver)
	testkit.NoError(r.w.t, err)
	return testkit.Must(wire.ParseInvite(token))
}

func (h *testHost) hasInvite() bool {
	_, err := os.Stat(filepath.Join(h.opts.Home, inviteFile))
	return err == nil
}

func TestHostWaitsForApproval(t *testing.T) {
	w := newApprovalWorld(t)
	alpha, beta := w.host("alpha"), w.host("beta")
	for range 5 { // the delay does not grow
		testkit.Equal(t, "state", alpha.tick().Relay.State, hostdb.RelayPending)
		w.clock.Advance(approvalRetry)
	}
	fp := alpha.Key().Fingerprint()
	hasCheck(t, alpha.doctor(), LevelWarn, "relay", "waiting for approval", fp)
	testkit.Equal(t, "fix", strings.Contains(checksOf(alpha.doctor(), LevelWarn, "relay")[0].Fix, "agentmbx relay admin hosts approve "+fp), true)
	w.relay.approve(alpha)
	testkit.Equal(t, "state", alpha.tick().Relay.State, hostdb.RelayOK)

	testkit.Equal(t, "state", beta.tick().Relay.State, hostdb.RelayPending)
	w.relay.approve(beta)
	testkit.Equal(t, "state before the next retry", beta.tick().Relay.State, hostdb.RelayPending)
	beta.reopen()
	testkit.Equal(t, "state in a new process", beta.tick().Relay.State, hostdb.RelayOK)
}

// A host that uses only the v1 routes gets in after approval, too.
func TestV1HostWaitsForApproval(t *testing.T) {
	w := newApprovalWorld(t)
	w.relay.intercept(func(out http.ResponseWriter, in *http.Request, next http.Handler) {
		if strings.HasPrefix(in.URL.Path, "/v2/") {
			http.NotFound(out, in)
			return
		}
		next.ServeHTTP(out, in)
	})
	alpha := w.host("alpha")
	testkit.Equal(t, "state", alpha.tick().Relay.State, hostdb.RelayPending)
	w.relay.approve(alpha)
	w.clock.Advance(approvalRetry)
	testkit.Equal(t, "state", alpha.tick().Relay.State, hostdb.RelayV1)
}

func TestRateLimitedHostStillWaits(t *testing.T) {
	w := newApprovalWorld(t)
	alpha := w.host("alpha")
	alpha.tick()
	limits := w.relay.Limits
	limits.EnrolPerMinute = 1
	w.relay.Relay.SetLimits(limits)
	w.clock.Advance(approvalRetry)
	testkit.Equal(t, "rate limited", strings.Contains(alpha.tick().Relay.Detail, "429"), true)
	hasCheck(t, alpha.doctor(), LevelWarn, "relay", "waiting for approval")
}

func TestUseInvite(t *testing.T) {
	w := newApprovalWorld(t)
	alpha, beta, invite := w.host("alpha"), w.host("beta"), w.relay.invite()
	alpha.tick() // already waiting
	testkit.Equal(t, "enrolled", testkit.Must(alpha.UseInvite(t.Context(), w.relay.url, invite)), true)
	testkit.Equal(t, "invite kept", alpha.hasInvite(), false)

	_, err := beta.UseInvite(t.Context(), w.relay.url, invite)
	testkit.Equal(t, "refused", errors.Is(err, ErrNotEnrolled), true)
	hasCheck(t, beta.doctor(), LevelWarn, "relay", "waiting for approval", "the invite is spent")
}

func TestInviteSurvivesAnOutageAndALostResponse(t *testing.T) {
	w := newApprovalWorld(t)
	alpha, invite := w.host("alpha"), w.relay.invite()
	w.relay.Stop()
	testkit.Equal(t, "enrolled", testkit.Must(alpha.UseInvite(t.Context(), w.relay.url, invite)), false)
	w.relay.Start()
	w.relay.intercept(func(out http.ResponseWriter, in *http.Request, next http.Handler) {
		if in.URL.Path == "/v1/relay/enrol" {
			out = httptest.NewRecorder()
		}
		next.ServeHTTP(out, in)
	})
	alpha.reopen()
	testkit.Equal(t, "state", alpha.tick().Relay.State, hostdb.RelayBadResponse)
	testkit.Equal(t, "invite kept", alpha.hasInvite(), true)
	testkit.Equal(t, "state", alpha.tick().Relay.State, hostdb.RelayOK)
	testkit.Equal(t, "invite kept", alpha.hasInvite(), false)
}

func TestInviteIsSentToItsRelayOnly(t *testing.T) {
	w := newApprovalWorld(t)
	alpha, invite := w.host("alpha"), w.relay.invite()
	w.relay.intercept(func(out http.ResponseWriter, in *http.Request, next http.Handler) {
		body := string(testkit.Must(io.ReadAll(in.Body)))
		testkit.Equal(t, "token in a request", strings.Contains(body, invite.Token()), false)
		in.Body = io.NopCloser(strings.NewReader(body))
		next.ServeHTTP(out, in)
	})
	testkit.Equal(t, "enrolled", testkit.Must(alpha.UseInvite(t.Context(), w.relay.url+"/other", invite)), false)
	testkit.Equal(t, "state", alpha.tick().Relay.State, hostdb.RelayPending)
}
