package host

//test:file core

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/pace"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// countRequests counts the relay's requests with this method and path from now on.
func (r *testRelay) countRequests(method, path string) *atomic.Int64 {
	var n atomic.Int64
	r.on(method, path, func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		n.Add(1)
		relay.ServeHTTP(out, in)
	})
	return &n
}

// pacedRound runs the jobs that a daemon with the dispatcher d would start now.
func (h *testHost) pacedRound(d *dispatcher) Report {
	d.daemon, d.longPoll, d.report = true, true, Report{}
	return testkit.Must(d.runRound(context.Background()))
}

func TestBurstBecomesABatchWithinTheRelaysLimit(t *testing.T) {
	w := newWorld(t, func(l *relay.Limits) { l.PushesPerMinute = 3 })
	alpha, beta := w.enrolledPair()
	alpha.SwitchLANOff()
	pushes := w.relay.countRequests("POST", itemsPath)
	d := newDispatcher(alpha.Host)
	var ids []string
	for range 6 {
		ids = append(ids, alpha.send(beta, "burst"))
		alpha.pacedRound(d)
	}
	testkit.Equal(t, "pushes at once", pushes.Load(), 2)
	alpha.relay.budget = pace.New(3) // as a minute later
	testkit.Equal(t, "accepted", alpha.pacedRound(d).Relay.Accepted, 4)
	testkit.Equal(t, "pushes", pushes.Load(), 3)
	beta.tick()
	beta.wantArrivals(ids)
}

func TestReceiptsTravelWithMailOrAfterADelay(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	beta.SwitchLANOff()
	msg := alpha.sendByRelay(beta, "question")
	beta.tick()
	pushes := w.relay.countRequests("POST", itemsPath)
	d := newDispatcher(beta.Host)
	testkit.Equal(t, "receipts sent alone", beta.pacedRound(d).Relay.ReceiptsSent, 0)
	beta.send(alpha, "reply")
	testkit.Equal(t, "with the reply", beta.pacedRound(d).Relay, RelayReport{State: hostdb.RelayOK, Accepted: 1, ReceiptsSent: 1})
	testkit.Equal(t, "pushes", pushes.Load(), 1)

	testkit.Must(beta.Ack(t.Context(), "reviewer", msg, "", ""))
	testkit.Equal(t, "receipts sent at once", beta.pacedRound(d).Relay.ReceiptsSent, 0)
	d.receiptsSince[beta.relay.budget] = time.Now().Add(-pace.ReceiptDelay)
	testkit.Equal(t, "receipts sent after the delay", beta.pacedRound(d).Relay.ReceiptsSent, 1)
}

func TestNewMailUsesTheOpenSession(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	alpha.tick()
	infos := w.relay.countRequests("GET", infoPath)
	alpha.send(beta, "hello")
	testkit.Equal(t, "accepted", alpha.tickAsDaemon().Relay.Accepted, 1)
	testkit.Equal(t, "sessions opened", infos.Load(), 0)

	// The session is out of date, and the mail must not wait for a backoff because of that.
	w.relay.wipe()
	beta.tick()
	msg := alpha.send(beta, "after the relay lost its store")
	for range 3 {
		alpha.tickAsDaemon()
	}
	testkit.Equal(t, "state", alpha.routeState(msg), "relay-accepted")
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
		_, _ = alpha.relay.sessions.current().receiveMail(ctx, 25*time.Second, &report)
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
