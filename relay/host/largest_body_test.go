package host

import (
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// eachTransport runs test with two paired hosts that share only one transport.
func eachTransport(t *testing.T, test func(t *testing.T, alpha, beta *testHost)) {
	for _, transport := range []string{"v2", "v1", "lan"} {
		t.Run(transport, func(t *testing.T) {
			w := newWorld(t)
			switch transport {
			case "v1":
				w.relay.onlyV1()
			case "lan":
				w.relay.Stop()
			}
			alpha, beta := w.host("alpha"), w.host("beta")
			pair(alpha, beta, transport == "lan")
			alpha.tick()
			beta.tick()
			test(t, alpha, beta)
		})
	}
}

func TestLargestBodyArrivesWithDefaultLimits(t *testing.T) {
	skipBulkTest(t)
	eachTransport(t, func(t *testing.T, alpha, beta *testHost) {
		for _, unit := range []string{"x", "\x00\x01\x1b\n", `"\`, "é€\u2028", "😀"} {
			body := strings.Repeat(unit, wire.MaxPlainBody/len(unit))
			testkit.Equal(t, "body size", len(body), wire.MaxPlainBody)
			sent, err := alpha.Send(t.Context(), Draft{
				To: []string{"reviewer@beta"}, Subject: strings.Repeat("€", 200), Body: body,
				Refs: slices.Repeat([]string{strings.Repeat("r", 2048)}, 100),
			})
			testkit.NoError(t, err)
			alpha.lanFailedTwice()
			alpha.tick()
			beta.tick()
			if got := beta.body(sent.ID); got != body {
				t.Errorf("body of %q: got %d bytes, %.20q; want the body that was sent", unit, len(got), got)
			}
		}
	})
}
