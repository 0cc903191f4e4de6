package host

import (
	"net/http"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// A 0.5.x host delivers only addresses that have its name exactly.
func TestAddressesUseThePeersSpelling(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	to := []string{"reviewer@BETA", "tester", "tester@Beta"}
	sent := alpha.sendBytes(1, to...)
	e := testkit.Must(storedEnvelope(alpha.queryValue[[]byte]("SELECT envelope FROM messages WHERE id = ?", sent.ID)))
	testkit.Equal(t, "to", strings.Join(e.To, " "), "reviewer@beta tester tester@beta")
	testkit.Equal(t, "the draft", to[0], "reviewer@BETA")
	alpha.lanFailedTwice()
	runRounds(alpha, beta)
	testkit.Equal(t, "route", alpha.firstRoute(sent.ID).State, "confirmed")
}

// Behind a proxy that replaces User-Agent, the relay treats this host as a 0.5.x host and
// makes it enrol again after a restore.
func TestRestoreWhenMistakenForALegacyHost(t *testing.T) {
	for userAgent, lost := range map[string]int{"": 0, "proxy": 1} {
		t.Run("user agent "+userAgent, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := relayOnlyPair(w)
			restore := w.relay.snapshot()
			msg := alpha.send(beta, "lost by the relay")
			alpha.tick()
			restore()
			w.relay.newEpoch()
			if userAgent != "" {
				w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
					in.Header.Set("User-Agent", userAgent)
					relay.ServeHTTP(out, in)
				})
			}
			runRounds(alpha, beta)
			wantConfirmedOnce(alpha, beta, msg)
			for _, h := range []*testHost{alpha, beta} {
				testkit.Equal(t, "enrolments", h.auditCount("relay.enrolled"), 1+lost)
				h.wantHealthy()
			}
		})
	}
}

// An owner lower-cases a host's name so that 0.5.x hosts can pair with it. They then refuse
// an advertisement that has the former spelling.
func TestChangeOfCaseReachesTheRelay(t *testing.T) {
	w := newWorld(t)
	h := w.host("Studio")
	h.tick()
	testkit.NoError(t, hostdir.WriteConfig(h.opts.Home, hostdir.Config{V: 1, Host: "studio"}))
	h.reopen()
	runRounds(h)
	relayClient := testkit.Must(client.New(w.relay.url, client.Options{Now: w.clock.Now}))
	info := testkit.Must(relayClient.Info(t.Context(), &client.Caller{Host: h.Name(), Key: h.self.Keyring().Key}))
	testkit.Equal(t, "name at the relay", info.You.Host, "studio")
	testkit.Equal(t, "enrolments", h.auditCount("relay.enrolled"), 2)
}
