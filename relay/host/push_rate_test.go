package host

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/testkit"
)

// A relay accepts 120 pushes a minute from each host. Under a steady stream of mail, the
// daemon stays below that rate and still pushes everything.
func TestSteadyMailStaysUnderTheRelaysRate(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	var pushes atomic.Int64
	w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		if in.Method == http.MethodPost && in.URL.Path == "/v2/relay/items" {
			pushes.Add(1)
		}
		relay.ServeHTTP(out, in)
	})
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	began := time.Now()
	go func() { ended <- alpha.Daemon(ctx, DaemonOptions{}) }()

	pace := time.NewTicker(20 * time.Millisecond)
	defer pace.Stop()
	sent := 0
	for time.Since(began) < 2*time.Second {
		alpha.send(beta, "steady")
		sent++
		<-pace.C
	}
	for deadline := time.Now().Add(20 * time.Second); alpha.outbox() > 0 && time.Now().Before(deadline); {
		<-pace.C
	}
	stop()
	testkit.NoError(t, <-ended)
	took := time.Since(began)

	if n := alpha.outbox(); n > 0 {
		t.Errorf("left in the outbox: got %d, %q; want 0", n, queryValue[string](alpha, "SELECT max(error) FROM outbox"))
	}
	testkit.Equal(t, "accepted", int(queryValue[int64](alpha, "SELECT count(*) FROM relay_sent")), sent)
	if got, limit := pushes.Load(), int64(took/(500*time.Millisecond))+1; got > limit || got == 0 {
		t.Errorf("got %d pushes in %s; want at most %d, as 120 a minute allow", got, took, limit)
	}
}

// While a long poll is waiting, a tick skips its own pull and still sends due mail. The two
// run at the same time when a daemon starts.
func TestTickDoesNotWaitForTheLongPoll(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(false)
	alpha.SwitchLANOff()
	beta.tick()
	alpha.tick()
	polling := make(chan struct{}, 10)
	w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		if in.Method == http.MethodGet && in.URL.Path == "/v2/relay/items" {
			polling <- struct{}{}
		}
		relay.ServeHTTP(out, in)
	})
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		var report RelayReport
		_, _ = alpha.relay.currentSession().receiveMail(ctx, 25*time.Second, &report)
	}()
	<-polling
	alpha.send(beta, "hello")
	ticked := make(chan Report, 1)
	go func() {
		r, _ := alpha.Tick(context.Background()) // tries to pull, like a daemon's first tick
		ticked <- r
	}()
	select {
	case r := <-ticked:
		testkit.Equal(t, "accepted", r.Relay.Accepted, 1)
		testkit.Equal(t, "state", r.Relay.State, hostdb.RelayOK)
	case <-time.After(15 * time.Second):
		t.Error("the tick waits for the long poll")
	}
	stop()
	<-ended
}
