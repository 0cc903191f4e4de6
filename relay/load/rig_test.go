package load_test

import (
	"context"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/internal/relaytest"
	"github.com/agentmbx/agentmbx/relay/load"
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
	r := &rig{Rig: relaytest.New(t), t: t, addr: relaytest.AnyPort}
	r.UseRealTime()
	r.Limits.PushesPerMinute, r.Limits.EnrolPerMinute = 1_000_000, 1_000_000
	for _, f := range change {
		f(&r.Options)
	}
	r.Start()
	return r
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
	return load.Config{URL: url, Senders: 2, Targets: 2, Size: 200, Items: items, Batch: 1, Pause: shortPause}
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
