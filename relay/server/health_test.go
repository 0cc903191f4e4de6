package server_test

//test:file core

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// gate blocks its callers and ignores their contexts, like a query that gets no response.
type gate struct {
	sync.RWMutex
	waiting atomic.Int64
}

func (g *gate) pass() {
	g.waiting.Add(1)
	defer g.waiting.Add(-1)
	g.RLock()
	defer g.RUnlock()
}

type gatedStore struct {
	*postgres.Store
	reads gate
}

func (s *gatedStore) View(ctx context.Context, fn func(store.Reader) error) error {
	s.reads.pass()
	return s.Store.View(ctx, fn)
}

func TestReadyzOnSlowDatabase(t *testing.T) {
	t.Parallel()
	r := newReplicaRig(t)
	r.UseRealTime()
	st := &gatedStore{Store: pgtest.Open(t, postgres.Options{Key: r.Key.Public()})}
	r.Options.Store = st
	r.StartRelay()
	var jobs gate
	r.server = server.New(server.Options{
		Relay:    r.Relay.Relay,
		Problems: func(context.Context) []string { jobs.pass(); return nil },
		Times:    server.Timeouts{Ready: 100 * time.Millisecond},
	})
	for _, c := range []struct {
		slow   *gate
		status int
		body   string
	}{
		{&st.reads, 503, `{"ok":false,"problems":["the database is unavailable: it is slow to respond"]}`},
		{&jobs, 200, `{"ok":true,"problems":["the jobs were not checked because the database is slow to respond"]}`},
	} {
		c.slow.Lock()
		release := sync.OnceFunc(c.slow.Unlock)
		defer time.AfterFunc(testkit.Timeout, release).Stop()
		testkit.WaitUntil(t, "the check is held", func() bool { r.call(nil, "GET", "/readyz", nil); return c.slow.waiting.Load() > 0 })
		var requests sync.WaitGroup
		for range 20 {
			requests.Go(func() {
				p := r.call(nil, "GET", "/readyz", nil)
				if p.status != c.status || string(p.body) != c.body {
					t.Errorf("got %d %s; want %d %s", p.status, p.body, c.status, c.body)
				}
			})
		}
		requests.Wait()
		testkit.Equal(t, "reads in progress", c.slow.waiting.Load(), 1)
		release()
		testkit.WaitUntil(t, "readyz recovers", func() bool { return string(r.call(nil, "GET", "/readyz", nil).body) == `{"ok":true,"problems":[]}` })
	}
}
