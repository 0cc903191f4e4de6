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
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	began := time.Now()
	go func() { ended <- alpha.Daemon(ctx, DaemonOptions{}) }()

	pace := time.NewTicker(20 * time.Millisecond)
	defer pace.Stop()
	const sent = 100
	for range sent {
		alpha.send(beta, "steady")
		<-pace.C
	}
	testkit.WaitUntil(t, "the outbox is empty", func() bool { return alpha.outbox() == 0 })
	stop()
	testkit.NoError(t, <-ended)
	took := time.Since(began)

	testkit.Equal(t, "accepted", int(queryValue[int64](alpha, "SELECT count(*) FROM relay_sent")), sent)
	// A slow machine takes longer, which only raises the limit.
	if got, limit := pushes.Load(), int64(took/(500*time.Millisecond))+1; got > limit || got == 0 {
		t.Errorf("got %d pushes in %s; want at most %d, as 120 a minute allow", got, took, limit)
	}
}

// While a long poll is waiting, a tick skips its own pull and still sends due mail. The two
// run at the same time when a daemon starts.
func TestTickDoesNotWaitForTheLongPoll(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(false)
	poll := &hangingPull{hang: newHang()}
	alpha.opts.Transport = poll
	alpha.reopen()
	alpha.SwitchLANOff()
	beta.tick()
	alpha.tick()
	poll.armed.Store(true)
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan struct{})
	defer func() {
		stop()
		poll.release()
		<-ended
	}()
	go func() {
		defer close(ended)
		var report RelayReport
		_, _ = alpha.relay.currentSession().receiveMail(ctx, 25*time.Second, &report)
	}()
	poll.waitFor(t, 1)
	alpha.send(beta, "hello")
	ticked := make(chan Report, 1)
	go func() {
		r, _ := alpha.Tick(context.Background()) // tries to pull, like a daemon's first tick
		ticked <- r
	}()
	r := testkit.Receive(t, "the tick, which must not wait for the long poll", ticked)
	testkit.Equal(t, "accepted", r.Relay.Accepted, 1)
	testkit.Equal(t, "state", r.Relay.State, hostdb.RelayOK)
}

// hangingPull holds the first pull after it is armed, even after that pull times out.
type hangingPull struct {
	*hang
	armed atomic.Bool
}

func (p *hangingPull) RoundTrip(in *http.Request) (*http.Response, error) {
	isPull := in.Method == http.MethodGet && in.URL.Path == "/v2/relay/items"
	if isPull && p.armed.Swap(false) {
		p.hold(in.WithContext(context.Background()))
	}
	return http.DefaultTransport.RoundTrip(in)
}
