package host

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestDoctorFailsWhileMailIsStuck(t *testing.T) {
	for _, c := range []struct {
		cause, fix string
		start      func(w *world, alpha, beta *testHost)
	}{
		{"unreachable", "relay line", func(w *world, _, _ *testHost) { w.relay.intercept(requestLost) }},
		{"STORE_FULL", "relay status", func(w *world, _, _ *testHost) {
			w.relay.on("POST", "/v2/relay/items", refusing(503, `{"error":"full","code":"STORE_FULL"}`))
		}},
		{"sender share", "quota", func(_ *world, alpha, beta *testHost) { alpha.sendByRelay(beta, "fills it") }},
		{"REVOKED", "relay line", func(w *world, alpha, _ *testHost) { w.relay.revoke(alpha) }},
		{"no encryption key", "enrolled", func(w *world, _, beta *testHost) { w.relay.revoke(beta) }},
		{"sender not accepted", "paired", func(w *world, _, beta *testHost) {
			testkit.Must(beta.Remove(w.t.Context(), "alpha"))
			beta.tick()
		}},
		{"no relay is set", "--no-lan", func(_ *world, alpha, _ *testHost) { alpha.Host.opts.RelayURL = "" }},
	} {
		t.Run(c.cause, func(t *testing.T) {
			w := newWorld(t, func(l *relay.Limits) { l.MaxSenderItems = 1 })
			alpha, beta := relayOnlyPair(w)
			c.start(w, alpha, beta)
			msg := alpha.send(beta, "hello")
			alpha.tick()
			testkit.Contains(t, "cause", alpha.firstRoute(msg).Error, c.cause)
			noCheck(t, alpha.doctor(), LevelFail, "sending")
			runRounds(alpha)
			hasCheck(t, alpha.doctor(), LevelFail, "sending", c.cause, c.fix)
		})
	}
}

func TestDoctorFailsWhenAPeerFetchesWithoutConfirming(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	msg := alpha.sendByRelay(beta, "hello")
	for range hostdb.RepeatedFailures {
		alpha.wantHealthy()
		beta.receiveSilently()
		w.clock.Advance(2 * hostdb.FirstResend)
		runRounds(alpha)
	}
	testkit.Equal(t, "cause", alpha.firstRoute(msg).Error, notConfirmed)
	hasCheck(t, alpha.doctor(), LevelFail, "sending", "quarantine")
}

func TestPeerThatNeverEnrolledMayBeOffline(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(false)
	msg := alpha.send(beta, "hello")
	alpha.tickHourlyFor(12*time.Hour + time.Second)
	alpha.wantHealthy()
	hasCheck(t, alpha.doctor(), LevelWarn, "sending", "enrolled")
	beta.send(alpha, "here now") // ends the hour of backoff
	runRounds(beta, alpha)
	wantConfirmedOnce(alpha, beta, msg)
}

func TestBackoffEndsWithTheOutage(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	w.relay.intercept(requestLost)
	msg := alpha.send(beta, "hello")
	alpha.tickHourlyFor(12*time.Hour + time.Second)
	w.relay.intercept(nil)
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, msg)
	alpha.wantHealthy()
}

func TestDoctorNamesOnlyDocumentedSettings(t *testing.T) {
	docs := string(testkit.Must(os.ReadFile("../../docs/reference/settings.md"))) + string(testkit.Must(os.ReadFile("../../docs/hosts/run.md")))
	for _, entry := range testkit.Must(os.ReadDir("internal/doctor")) {
		file := filepath.Join("internal/doctor", entry.Name())
		for _, name := range regexp.MustCompile(`MBX_[A-Z_]+`).FindAll(testkit.Must(os.ReadFile(file)), -1) {
			if !strings.Contains(docs, "`"+string(name)+"`") {
				t.Errorf("%s names %s; want a documented setting", file, name)
			}
		}
	}
}
