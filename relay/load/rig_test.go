package load_test

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/load"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/testdb"
	"github.com/agentmbx/agentmbx/relay/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// rig is a real relay and store, served on loopback.
type rig struct {
	t       testing.TB
	dir     string
	options relay.Options
	addr    string
	url     string
	stop    func()
}

// newRig starts a relay with rate limits high enough for a load test. change may override
// its options.
func newRig(t *testing.T, change ...func(*relay.Options)) *rig {
	t.Helper()
	t.Parallel()
	r := &rig{t: t, dir: t.TempDir(), addr: "127.0.0.1:0"}
	r.options = relay.Options{Key: testkit.Must(wire.GenerateKey()), Version: "test", Limits: relay.DefaultLimits(), Authority: authority.HostKey{}}
	r.options.Limits.PushesPerMinute, r.options.Limits.EnrolPerMinute = 1_000_000, 1_000_000
	for _, f := range change {
		f(&r.options)
	}
	r.start()
	t.Cleanup(func() { r.stop() })
	return r
}

// start serves the store. After a stop, it uses the same address again.
func (r *rig) start() {
	store := testkit.Must(testdb.Open(context.Background(), sqlite.Options{Dir: r.dir, Key: r.options.Key.Public()}))
	o := r.options
	o.Store = store
	listener := testkit.Must(net.Listen("tcp", r.addr))
	r.addr = listener.Addr().String()
	r.url = "http://" + r.addr
	s := server.New(server.Options{Relay: testkit.Must(relay.New(context.Background(), o))})
	ctx, cancel := context.WithCancel(context.Background())
	served := make(chan error, 1)
	go func() { served <- s.Serve(ctx, listener) }()
	r.stop = func() {
		cancel()
		if err := errors.Join(<-served, store.Check(context.Background()), store.Close()); err != nil {
			r.t.Errorf("end the relay: %v", err)
		}
	}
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
