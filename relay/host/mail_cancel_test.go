package host

import (
	"context"
	"net/http"
	"testing"

	"github.com/agentmbx/agentmbx/relay/testkit"
)

func (h *testHost) cancelAll() []Waiting {
	return testkit.Must(h.Cancel(context.Background(), testkit.Must(h.WaitingMail(context.Background())), func(int) {}))
}

func TestCancelDuringATick(t *testing.T) {
	for _, c := range []struct {
		name, method, path string
		stage              Stage
		state              string
		delivered          int
	}{
		{"while sealing", "GET", "/v2/relay/enc-key", "unsent", "undelivered", 0},
		{"while pushing", "POST", "/v2/relay/items", "attempted", "confirmed", 1},
		{"after the accept", "GET", "/v2/relay/items", "relay-accepted", "confirmed", 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := relayOnlyPair(w)
			alpha.sql("UPDATE peers SET enc_key = NULL")
			msg := alpha.send(beta, "mistake")
			stages := make(chan Stage, 1)
			w.relay.on(c.method, c.path, func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
				for _, m := range alpha.cancelAll() {
					stages <- m.Stage
				}
				relay.ServeHTTP(out, in)
			})
			alpha.tick()
			close(stages)
			testkit.Equal(t, "stage", <-stages, c.stage)
			testkit.Equal(t, "stopped", alpha.firstRoute(msg).Stopped, "cancelled")
			runRounds(alpha, beta)
			testkit.Equal(t, "delivered", beta.copiesOf(msg), c.delivered)
			testkit.Equal(t, "state", alpha.firstRoute(msg).State, c.state)
			testkit.Equal(t, "alerts", len(alpha.alerts("builder")), 0)
			alpha.wantHealthy()
		})
	}
}

func TestCancelKeepsToItsPlan(t *testing.T) {
	alpha, beta := relayOnlyPair(newWorld(t))
	arrived := alpha.send(beta, "planned")
	plan := testkit.Must(alpha.WaitingMail(t.Context()))
	runRounds(alpha, beta)
	later := alpha.send(beta, "not planned")
	testkit.Equal(t, "cancelled", len(testkit.Must(alpha.Cancel(t.Context(), plan, func(int) {}))), 0)
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, arrived, later)
}
