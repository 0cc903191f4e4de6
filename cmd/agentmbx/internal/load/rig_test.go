package load_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// rig is the shared rig, served on loopback.
type rig struct {
	*relaytest.Rig
	t      testing.TB
	server *relaytest.Server
	addr   string
	url    string
}

// newRig starts a relay with rate limits high enough for a load test. change may override
// its options.
func newRig(t *testing.T, change ...func(*relay.Options)) *rig {
	t.Helper()
	t.Parallel()
	r := &rig{Rig: configure(t, change...), t: t, addr: relaytest.AnyPort}
	r.Start()
	return r
}

// configure returns newRig's relay before its start.
func configure(t *testing.T, change ...func(*relay.Options)) *relaytest.Rig {
	r := relaytest.New(t)
	r.UseRealTime()
	r.Limits.PushesPerMinute, r.Limits.EnrolPerMinute = 1_000_000, 1_000_000
	for _, f := range change {
		f(&r.Options)
	}
	return r
}

// simulate runs a load on a simulated clock, against a relay in memory whose every
// request takes 10 ms. It is for results that depend on time.
func simulate(t *testing.T, c load.Config, change ...func(*relay.Options)) (p load.Report) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(relaytest.T0)) // the simulated clock starts in 2000
		r := configure(t, change...)
		r.Start()
		var err error
		p, err = load.RunThrough(t.Context(), c, inMemory{server.New(server.Options{Relay: r.Relay.Relay})})
		testkit.NoError(t, err)
	})
	return p
}

// inMemory is simulate's transport.
type inMemory struct{ http.Handler }

func (h inMemory) RoundTrip(q *http.Request) (*http.Response, error) {
	if err := backoff.Sleep(q.Context(), 10*time.Millisecond); err != nil {
		return nil, err
	}
	in, w := q.Clone(q.Context()), httptest.NewRecorder()
	in.RequestURI, in.RemoteAddr = q.URL.RequestURI(), "127.0.0.1:1"
	if in.Body == nil {
		in.Body = http.NoBody
	}
	h.ServeHTTP(w, in)
	if err := q.Context().Err(); err != nil {
		return nil, err
	}
	res := w.Result()
	res.Request = q
	return res, nil
}

// Start starts the relay and serves it. After Stop, it uses the same address again.
func (r *rig) Start() {
	r.Rig.Start()
	r.server = r.Serve(r.addr)
	r.addr, r.url = r.server.Addr, r.server.URL
}

// Stop stops the server and the relay.
func (r *rig) Stop() {
	r.server.Stop()
	r.Rig.Stop()
}

// small returns a load with two senders and two targets.
func small(url string, items int64) load.Config {
	return load.Config{
		URL: url, Senders: 2, Targets: 2, Size: 200, Items: items, Batch: 1, Pause: shortPause,
		Timeout: testkit.Timeout, Drain: testkit.Timeout, GiveUp: testkit.Timeout,
	}
}

// shortPause is a Config.Pause that waits at most a millisecond.
func shortPause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(min(d, time.Millisecond)):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
