package server_test

//test:file core

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// slowStore makes the writes of requests take turns, each for a fixed time.
type slowStore struct {
	store.Store
	turn chan struct{}
	each time.Duration
}

func (s *slowStore) Update(ctx context.Context, fn func(store.Tx) error) error {
	s.turn <- struct{}{}
	time.Sleep(s.each)
	<-s.turn
	return s.Store.Update(ctx, fn)
}

// withSlowRelay runs a test against a relay that commits ten times a second.
func withSlowRelay(t *testing.T, run func(t *testing.T, r *rig, from, to *wiretest.Host)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := &rig{Rig: relaytest.New(t), t: t, logs: &logLines{}, direct: true}
		r.UseRealTime()
		r.Limits.PushesPerMinute = 1e6
		r.Clock.Set(time.Now())
		r.OpenStore()
		r.startOn(&slowStore{r.Store, make(chan struct{}, 1), 100 * time.Millisecond})
		run(t, r, r.enrol("alpha"), r.enrol("beta"))
	})
}

// pushOutcomes counts the responses to pushes.
type pushOutcomes struct {
	sync.Mutex
	accepted, refused int
	slowest           time.Duration
}

func (o *pushOutcomes) push(r *rig, from, to *wiretest.Host) {
	began := time.Now()
	p := r.call(from, "POST", "/v2/relay/items", m{"items": []m{mail(from, to)}})
	o.Lock()
	defer o.Unlock()
	if p.status == 200 {
		o.accepted, o.slowest = o.accepted+1, max(o.slowest, time.Since(began))
		return
	}
	o.refused++
	got := fmt.Sprint(p.status, " ", p.code(), " ", p.header.Get("Retry-After") != "", " ", time.Since(began))
	testkit.Equal(r.t, "refusal", got, "503 BUSY true 0s")
}

//test:slow gate
func TestOverloadIsRefusedByPriorityAndEnds(t *testing.T) {
	withSlowRelay(t, func(t *testing.T, r *rig, alpha, beta *wiretest.Host) {
		const seconds = 150
		var requests sync.WaitGroup
		var outcomes pushOutcomes
		newSessions := map[int]int{}
		for i := range 20 * seconds { // twice what the relay can do
			requests.Go(func() { outcomes.push(r, alpha, beta) })
			time.Sleep(50 * time.Millisecond)
			if i < 20*30 || i%200 != 0 {
				continue
			}
			testkit.Equal(t, "reported within two minutes", r.Relay.Overloaded() && i < 20*120, false)
			for _, path := range []string{"/healthz", "/v2/relay/info"} {
				r.call(nil, "GET", path, nil).wantStatus(200)
			}
			r.call(beta, "GET", "/v2/relay/items?limit=1", nil).wantStatus(200)
			requests.Go(func() { r.call(beta, "POST", "/v2/relay/ack", m{"epoch": r.Epoch(), "through": 0}).wantStatus(200) })
			for range 3 {
				newSessions[r.call(beta, "GET", "/v2/relay/info", nil).status]++
			}
		}
		testkit.Equal(t, "reported", r.Relay.Overloaded(), true)
		requests.Wait()
		if newSessions[200] == 0 || newSessions[503] == 0 {
			t.Errorf("got the statuses %v for new sessions; want a few admitted and others refused", newSessions)
		}
		if outcomes.accepted < 9*seconds || outcomes.refused < 8*seconds || outcomes.slowest > 20*time.Second {
			t.Errorf("got %+v; want the relay's whole capacity, and a bounded delay", &outcomes)
		}
		testkit.Equal(t, "stored items", testkit.Must(r.Relay.Status(t.Context())).Totals.Items, int64(outcomes.accepted))
		testkit.Equal(t, "log lines", len(r.logs.find(map[string]string{"level": "INFO", "msg": "request"})), 0)
		r.mustPush(alpha, mail(alpha, beta))
		time.Sleep(time.Minute)
		testkit.Equal(t, "reported afterwards", r.Relay.Overloaded(), false)
	})
}

// A few clients that each wait for their response cannot build a queue, however slow the store is.
func TestSlowStoreAloneRefusesNothing(t *testing.T) {
	withSlowRelay(t, func(t *testing.T, r *rig, alpha, beta *wiretest.Host) {
		var clients sync.WaitGroup
		var outcomes pushOutcomes
		for range 64 {
			clients.Go(func() {
				for range 3 {
					outcomes.push(r, alpha, beta)
				}
			})
		}
		clients.Wait()
		testkit.Equal(t, "refused", outcomes.refused, 0)
	})
}

//test:slow gate
func TestPullsThatWaitForMemoryAreNoOverload(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, transport := slowRig(t, sharedLink, 16<<10, limits(func(l *relay.Limits) { l.BodyBytesInFlight = 5 << 20 }))
		alpha, beta := r.enrol("alpha"), r.enrol("beta")
		ctx, stop := context.WithCancel(t.Context())
		var downloads sync.WaitGroup
		var refusedPulls atomic.Int64
		for i := range 64 {
			reader := r.enrol(fmt.Sprint("reader", i))
			fill(r, alpha, reader, 1)
			for range 4 {
				downloads.Go(func() {
					for ctx.Err() == nil {
						if outcome(transport, r.request(reader, "GET", fullPage, nil).WithContext(ctx)) == "503" {
							refusedPulls.Add(1)
						}
					}
				})
			}
		}
		var outcomes pushOutcomes
		for range 40 {
			time.Sleep(250 * time.Millisecond)
			outcomes.push(r, alpha, beta)
		}
		stop()
		downloads.Wait()
		testkit.Equal(t, "refused pushes", outcomes.refused, 0)
		if n := refusedPulls.Load(); n < 400 {
			t.Errorf("only %d pulls ran out of memory, so the test shows nothing", n)
		}
	})
}
