package host

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// interrupt calls fn after the relay has handled its nth request from now, and before the host
// gets the response. The result reports whether that has happened.
func (r *testRelay) interrupt(n int32, fn func()) (happened func() bool) {
	var requests atomic.Int32
	r.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		if requests.Add(1) != n {
			relay.ServeHTTP(out, in)
			return
		}
		response := httptest.NewRecorder()
		relay.ServeHTTP(response, in)
		fn()
		refusing(response.Code, response.Body.String())(out, in, relay)
	})
	return func() bool {
		r.intercept(nil)
		return requests.Load() >= n
	}
}

// openOlderCommand is like openCommand, for a version that takes no turns.
func (h *testHost) openOlderCommand() *testHost {
	command := h.openCommand()
	command.relay.turnTimeout = 0
	command.relay.tokens.waitLonger()
	return command
}

func (h *testHost) connect() {
	if _, err := h.relay.connectNow(h.w.t.Context()); err != nil {
		h.w.t.Errorf("connect: %v", err)
	}
}

func (h *testHost) wantRotationConfirmed() {
	if warning, err := h.rotateAndConfirm(); warning != "" || err != nil {
		h.w.t.Errorf("got the warning %q and the error %v; want a confirmed rotation", warning, err)
	}
}

func TestProcessesShareOneEnrolmentAndRenewal(t *testing.T) {
	w := newHosted(t)
	m := w.member("alpha")
	var enrolments atomic.Int32
	w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		if strings.HasSuffix(in.URL.Path, "/enrol") {
			enrolments.Add(1)
		}
		relay.ServeHTTP(out, in)
	})
	for _, step := range []string{"enrolments", "renewals"} {
		var wg sync.WaitGroup
		for _, command := range []*testHost{m.testHost, m.openCommand(), m.openCommand()} {
			command.relay.turnTimeout = testkit.Timeout
			wg.Go(command.connect)
		}
		wg.Wait()
		testkit.Equal(t, step, enrolments.Swap(0), 1)
		w.clock.Advance(9*time.Minute + 30*time.Second)
		m.issueToken(nil)
	}
}

func TestRenewalSurvivesAnOlderProcess(t *testing.T) {
	w := newHosted(t)
	m := w.member("alpha")
	for range 2 {
		w.relay.interrupt(2, m.openOlderCommand().connect) // after the challenge
		m.connect()
		testkit.Equal(t, "renewal error", m.sessionRow().RenewError, "")
		w.clock.Advance(9*time.Minute + 30*time.Second)
		m.issueToken(nil)
	}
}

// Another process acts after each request of a join in turn. The invite has one use.
//
//test:slow
func TestJoinSurvivesAnotherProcess(t *testing.T) {
	for name, act := range map[string]func(*testHost){"enrols": (*testHost).connect, "rotates": (*testHost).wantRotationConfirmed} {
		t.Run(name, func(t *testing.T) {
			w := newApprovalWorld(t)
			home := w.host("home")
			testkit.Must(home.UseInvite(t.Context(), w.relay.url, w.relay.invite()))
			for n, more := int32(2), true; more; n++ { // the invite is saved after the first
				h, link := w.host(fmt.Sprint("request", n)), home.linkWith(LinkOptions{})
				link.Invite = new(w.relay.invite())
				happened := w.relay.interrupt(n, func() { act(h.openOlderCommand()) })
				h.useLink(link)
				more = happened()
				runRounds(home, h)
				wantMailBothWays(home, h)
				h.wantHealthy()
				testkit.Equal(t, h.Name()+": suspected restores", h.auditCount("relay.rewind"), 0)
			}
		})
	}
}

// A rotation renumbers the queue, so a cursor from the former key would skip mail.
func TestSyncSurvivesARotation(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	for n, more := int32(1), true; more; n++ {
		beta.wantRotationConfirmed() // the cursor is at the start, where the next rotation puts it too
		w.clock.Advance(simDay)
		runRounds(alpha)
		in, out := alpha.sendByRelay(beta, "in"), beta.send(alpha, "out")
		happened := w.relay.interrupt(n, func() { beta.openOlderCommand().wantRotationConfirmed() })
		beta.tick()
		more = happened()
		r := beta.relayRow()
		testkit.Equal(t, fmt.Sprint("state after request ", n), r.State, hostdb.RelayOK)
		if more {
			testkit.Equal(t, fmt.Sprint("cursor after request ", n), max(r.Position, r.Acked), 0)
		}
		runRounds(beta, alpha)
		wantConfirmedOnce(alpha, beta, in)
		wantConfirmedOnce(beta, alpha, out)
		testkit.Equal(t, "suspected restores", beta.auditCount("relay.rewind")+beta.auditCount("host.missed_mail"), 0)
	}
}
