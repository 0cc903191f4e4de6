package host

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestCheckRelayUse(t *testing.T) {
	for _, tt := range []struct {
		name    string
		prepare func(alpha, beta *testHost)
		fails   bool
	}{
		{"the peer is offline", func(_, _ *testHost) {}, false},
		{"the peer has never enrolled", func(alpha, _ *testHost) {
			stranger := alpha.w.host("stranger")
			pair(alpha, stranger, false)
			alpha.send(stranger, "waits")
		}, false},
		{"no relay is set", func(alpha, _ *testHost) {
			alpha.opts.RelayURL = ""
			alpha.reopen()
		}, false},
		{"the relay has lost its store", func(alpha, _ *testHost) { alpha.w.relay.wipe() }, false},
		{"the relay is down", func(alpha, _ *testHost) { alpha.w.relay.Stop() }, true},
		{"only the push of the mail fails", func(alpha, beta *testHost) {
			beta.sendByRelay(alpha, "causes another round")
			refused := false
			alpha.w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
				if !refused && in.Method == http.MethodPost && strings.HasSuffix(in.URL.Path, "/items") {
					refused = true
					refusing(http.StatusServiceUnavailable, `{"error":"maintenance","code":"MAINTENANCE"}`)(out, in, relay)
					return
				}
				relay.ServeHTTP(out, in)
			})
		}, true},
		{"the host has left, and the relay is still set", func(alpha, _ *testHost) {
			testkit.Must(alpha.Leave(t.Context(), false))
		}, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			alpha, beta := relayOnlyPair(newWorld(t))
			alpha.send(beta, "mail")
			tt.prepare(alpha, beta)
			report := testkit.Must(alpha.Once(t.Context()))
			if err := alpha.CheckRelayUse(t.Context(), report.Relay); errors.Is(err, ErrRelayUnusable) != tt.fails {
				t.Errorf("got %v after %+v; want a failure: %t", err, report.Relay, tt.fails)
			}
		})
	}
}
