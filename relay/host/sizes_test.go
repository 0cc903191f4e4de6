package host

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

type middleware = func(http.ResponseWriter, *http.Request, http.Handler)

// capRequests is a proxy that hands requests over limit bytes to refuse.
func capRequests(limit int64, refuse middleware) middleware {
	return func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		if in.ContentLength > limit {
			_, _ = io.Copy(io.Discard, in.Body)
			refuse(out, in, relay)
			return
		}
		relay.ServeHTTP(out, in)
	}
}

// capResponses is a proxy that drops responses over limit bytes.
func capResponses(limit int) middleware {
	return func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		got := httptest.NewRecorder()
		relay.ServeHTTP(got, in)
		if got.Body.Len() > limit {
			hangUp(out)
			return
		}
		out.WriteHeader(got.Code)
		_, _ = got.Body.WriteTo(out)
	}
}

//test:slow
func TestOversizedMessageDoesNotBlockOthers(t *testing.T) {
	for cause, refuse := range map[string]middleware{"413": refusing(413, "<html>"), "403": refusing(403, ""), "502": refusing(502, ""), "unreachable": requestLost} {
		t.Run(cause, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := relayOnlyPair(w)
			w.relay.intercept(capRequests(50_000, refuse))
			big := alpha.sendBytes(30_000, "reviewer@beta").ID
			var others []string
			for _, n := range []int{9000, 9000, 9000, 9000, 10} {
				others = append(others, alpha.sendBytes(n, "reviewer@beta").ID)
			}
			testkit.Equal(t, "accepted in the first tick", alpha.tick().Relay.Accepted, len(others))
			runRounds(alpha, beta)
			wantConfirmedOnce(alpha, beta, others...)
			testkit.Contains(t, "cause", alpha.firstRoute(big).Error, cause)
			hasCheck(t, alpha.doctor(), LevelFail, "sending", "1 message for beta", cause, "proxy")

			w.relay.intercept(nil)
			runRounds(alpha, beta)
			wantConfirmedOnce(alpha, beta, big)
			alpha.wantHealthy()
		})
	}
}

func TestLargestBodiesFitADefaultProxy(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	w.relay.intercept(capRequests(1<<20, func(_ http.ResponseWriter, in *http.Request, _ http.Handler) {
		t.Errorf("got a request of %d bytes; want at most 1 MiB", in.ContentLength)
	}))
	a, b := alpha.sendBytes(wire.MaxPlainBody, "reviewer@beta"), alpha.sendBytes(wire.MaxPlainBody, "reviewer@beta")
	testkit.Equal(t, "warnings", len(a.Warnings), 0)
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, a.ID, b.ID)
}

func TestPagesShrinkUntilTheyArrive(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	w.relay.intercept(capResponses(50_000))
	for range 6 {
		alpha.sendBytes(9000, "reviewer@beta")
	}
	alpha.tick()
	testkit.Equal(t, "received in the first tick", beta.tick().Relay.Received, 6)

	big := alpha.sendBytes(30_000, "reviewer@beta").ID
	runRounds(alpha, beta)
	hasCheck(t, beta.doctor(), LevelFail, "receiving", "pull", "proxy")
	w.relay.intercept(nil)
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, big)
	beta.wantHealthy()
	testkit.Equal(t, "page size an hour later", currentSize(testkit.Must(beta.db.Load(t.Context(), hostdb.LoadLink, w.relay.url)).Pull, w.clock.Now().Add(time.Hour), maxPageBytes), maxPageBytes)
}

func TestProxyThatCutsLongPolls(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	w.relay.listen(func(out http.ResponseWriter, in *http.Request) bool {
		if in.URL.Query().Has("wait") {
			out.WriteHeader(http.StatusGatewayTimeout)
		}
		return in.URL.Query().Has("wait")
	})
	alpha.sendByRelay(beta, "hello")
	var r RelayReport
	testkit.Must(beta.relay.sessions.current().receiveMail(t.Context(), maxPollWait, &r))
	testkit.Equal(t, "received", r.Received, 1)
}

func TestSlowPassLeavesTheRestDue(t *testing.T) {
	w := newWorld(t, func(l *relay.Limits) { l.MaxBatch = 1 })
	alpha, _ := relayOnlyPair(w)
	gamma := w.host("gamma")
	pair(alpha, gamma, false)
	gamma.tick()
	w.relay.on("POST", "/v2/relay/items", func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		w.clock.Advance(maxPassDuration / 2)
		relay.ServeHTTP(out, in)
	})
	alpha.sendBytes(10, "reviewer@beta")
	last := alpha.sendBytes(10, "reviewer@beta").ID
	other := alpha.sendBytes(10, "reviewer@gamma").ID
	testkit.Equal(t, "more to do", alpha.tick().More, true)
	testkit.Equal(t, "mail for another peer", alpha.routeState(other), "relay-accepted")
	testkit.Equal(t, "failed attempts", alpha.firstRoute(last).Attempts, 0)
	testkit.Equal(t, "accepted in the next tick", alpha.tick().Relay.Accepted, 1)
}

func TestSendWarnsAboutTheRelaysSizeLimit(t *testing.T) {
	w := newWorld(t, func(l *relay.Limits) { l.MaxItemBytes = 20_000 })
	alpha, beta := relayOnlyPair(w)
	warned := map[string]bool{}
	for n := 7000; n < 7500; n += 25 { // on both sides of the limit
		s := alpha.sendBytes(n, "reviewer@beta")
		warned[s.ID] = len(s.Warnings) == 1
	}
	runRounds(alpha, beta)
	for msg, warning := range warned {
		testkit.Equal(t, "warned", warning, beta.copiesOf(msg) == 0)
	}
	testkit.Equal(t, "some arrived", beta.inbox() > 1, true)
	hasCheck(t, alpha.doctor(), LevelFail, "sending", "limit of 20000 bytes", "MBX_RELAY_LIMIT_MAX_ITEM_BYTES")
}

func TestFailingPushDoesNotStopReceiving(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	beta.sendByRelay(alpha, "for alpha")
	alpha.send(beta, "for beta")
	w.relay.on("POST", itemsPath, requestLost)
	testkit.Equal(t, "received", alpha.tick().Relay.Received, 1)
}

func TestSmallMailPassesUploadsThatHang(t *testing.T) {
	w := newWorld(t)
	alpha, _ := relayOnlyPair(w)
	w.relay.intercept(capRequests(100_000, func(out http.ResponseWriter, _ *http.Request, _ http.Handler) {
		w.clock.Advance(2 * time.Minute)
		hangUp(out)
	}))
	for range 3 {
		alpha.sendBytes(150_000, "reviewer@beta")
	}
	small := alpha.sendBytes(3, "reviewer@beta").ID
	alpha.tick()
	alpha.tick()
	testkit.Equal(t, "state", alpha.routeState(small), "relay-accepted")
	w.clock.Advance(time.Minute)
	alpha.tick()
	hasCheck(t, alpha.doctor(), LevelFail, "sending", "3 messages")
}

func TestPagesFromAnOlderRelayStartSmall(t *testing.T) {
	w := newWorld(t)
	older := w.hideFeatures()
	alpha, beta := relayOnlyPair(w)
	for range 12 {
		alpha.send(beta, "hello")
	}
	alpha.tick()
	before := older.count(callPull)
	testkit.Equal(t, "received", beta.tick().Relay.Received, 12)
	testkit.Equal(t, "pages of 2, 8 and 2", older.count(callPull)-before, 3)
}

// The second body is the larger one as JSON, and the smaller one when sealed.
func TestEscapedBodyIsJudgedByItsSealedSize(t *testing.T) {
	for name, hang := range map[string]bool{"refused": false, "hanging": true} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := relayOnlyPair(w)
			w.relay.intercept(capRequests(100_000, func(out http.ResponseWriter, _ *http.Request, _ http.Handler) {
				if hang {
					w.clock.Advance(2 * time.Minute)
					hangUp(out)
					return
				}
				out.WriteHeader(http.StatusRequestEntityTooLarge)
			}))
			tooLarge := alpha.sendBytes(29_000, "reviewer@beta").ID
			w.clock.Advance(time.Millisecond)
			fits := testkit.Must(alpha.Send(t.Context(), Draft{From: "builder", To: []string{"reviewer@beta"}, Subject: "s", Body: strings.Repeat("\"a\":\"bc\",\n", 2200)})).ID
			runRounds(alpha, beta)
			testkit.Equal(t, "the message over the limit", beta.copiesOf(tooLarge), 0)
			testkit.Equal(t, "the message under the limit", beta.copiesOf(fits), 1)
		})
	}
}

// A peer that accepts connections and never responds must not stall every batch.
func TestRelayTakesOverAfterALANTimeout(t *testing.T) {
	w := newWorld(t)
	alpha, _ := w.pairedHosts(true)
	testkit.NoError(t, alpha.db.Write(t.Context(), func(tx *hostdb.Tx) error {
		return recordLANFailure(tx, testkit.Must(hostdb.FindPeer(tx, "beta")), context.DeadlineExceeded)
	}))
	testkit.Equal(t, "new messages offered to the relay", attempt{}.prefersRelay(testkit.Must(alpha.pairedPeer(t.Context(), "beta")), false), true)
}
