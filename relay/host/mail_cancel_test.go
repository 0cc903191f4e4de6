package host

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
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
			alpha, beta := pairWithoutMail(w)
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
			testkit.Equal(t, "open", beta.openTasks(), 0)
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

// openTasks counts the messages that the mailbox reviewer has not acked.
func (h *testHost) openTasks() int {
	return h.queryValue[int]("SELECT count(*) FROM deliveries WHERE mailbox = 'reviewer' AND state <> 'acked'")
}

func TestCancelledTaskIsStopped(t *testing.T) {
	// Each case runs before the cancellation, and returns what happens after it.
	for name, prepare := range map[string]func(w *world, alpha, beta *testHost) func(){
		"after a restart": func(_ *world, alpha, _ *testHost) func() { return alpha.reopen },
		"after a day without the relay": func(w *world, alpha, _ *testHost) func() {
			w.relay.Stop()
			return func() { alpha.tickHourlyFor(day); w.relay.Start(); w.clock.Advance(time.Hour) }
		},
		"after rotations": func(_ *world, alpha, beta *testHost) func() {
			return func() {
				testkit.Must(beta.RotateKey(t.Context()))
				beta.tick()
				testkit.Must(alpha.RotateKey(t.Context()))
			}
		},
		"after a restore without the stop": func(w *world, alpha, _ *testHost) func() {
			restore := w.relay.snapshot()
			return func() { alpha.tick(); restore(); w.relay.newEpoch() }
		},
		"after a snapshot without the stop": func(w *world, alpha, _ *testHost) func() {
			restore := w.relay.snapshot()
			return func() { alpha.tick(); restore(); alpha.reopen() }
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := relayOnlyPair(w)
			task := alpha.sendByRelay(beta, "task")
			then := prepare(w, alpha, beta)
			alpha.cancelAll()
			then()
			runRounds(alpha)
			runRounds(beta, alpha)
			testkit.Equal(t, "did", testkit.Must(beta.Read(t.Context(), "reviewer", task)).Did, hostdb.StoppedBySender)
			testkit.Equal(t, "stored queries", alpha.queries(), 0)
		})
	}
}

func TestCancelStopsOnlyTasksThatMayHaveLeft(t *testing.T) {
	alpha, beta := relayOnlyPair(newWorld(t))
	alpha.sql("UPDATE peers SET addr = ''")
	delivered := alpha.send(beta, "delivered")
	runRounds(alpha, beta)
	testkit.Must(alpha.Send(t.Context(), Draft{To: []string{"reviewer@beta"}, Subject: "notice", Kind: "status"}))
	alpha.tick()
	testkit.Must(alpha.Send(t.Context(), Draft{To: []string{"reviewer@beta"}, Subject: "unsent", Tags: []string{replacesTag + delivered}}))
	cancelled := alpha.cancelAll()
	testkit.Equal(t, "cancelled", len(cancelled), 2)
	testkit.Equal(t, "stops", testkit.Must(alpha.CountStops(t.Context(), cancelled)), 0)
	testkit.Equal(t, "stored queries", alpha.queries(), 0)
}

func TestCancelOfAReplacementStopsItsOriginal(t *testing.T) {
	alpha, beta, original := newUnackedTask(t)
	alpha.replaceExpiredMail()
	alpha.cancelAll()
	runRounds(alpha, beta)
	testkit.Equal(t, "did", testkit.Must(beta.Read(t.Context(), "reviewer", original)).Did, hostdb.StoppedBySender)
}

//test:slow
func TestManyCancelledTasksShareFewRequests(t *testing.T) {
	const tasks = 2 * MaxStoppedTasks
	w := newWorld(t)
	alpha, beta := pairWithoutMail(w)
	gamma := w.host("gamma")
	pair(alpha, gamma, true)
	runRounds(gamma, alpha)
	gamma.lanUp.Store(false)
	for range tasks {
		testkit.Must(alpha.Send(t.Context(), Draft{To: []string{"reviewer@beta", "reviewer@gamma"}, Subject: "s"}))
	}
	for range 5 {
		w.clock.Advance(time.Minute)
		runRounds(alpha)
	}
	plan := testkit.Must(alpha.WaitingMail(t.Context()))
	testkit.Equal(t, "the result is in the plan's order", fmt.Sprint(alpha.cancelAll()) == fmt.Sprint(plan), true)
	testkit.Equal(t, "requests", alpha.queries(), 2*tasks/MaxStoppedTasks)
	gamma.lanUp.Store(true)
	for range 5 {
		runRounds(beta, gamma, alpha)
	}
	testkit.Equal(t, "open", beta.openTasks()+gamma.openTasks(), 0)
	testkit.Equal(t, "requests without a response", alpha.queries(), 0)
}

func TestQueuedStopsWaitForAPeerOnTheLAN(t *testing.T) {
	w := newWorld(t)
	w.relay.Stop()
	alpha, beta := w.pairedHosts(true)
	tasks := []string{alpha.send(beta, "first"), alpha.send(beta, "second")}
	runRounds(alpha, beta)
	beta.lanUp.Store(false)
	for _, id := range tasks {
		testkit.NoError(t, alpha.View().QueueStop(t.Context(), []string{id}))
	}
	alpha.tick()
	beta.lanUp.Store(true)
	alpha.tick()
	testkit.Equal(t, "open", beta.openTasks(), 0)
}

func TestRefusedStopIsRetriedRarelyAndExpires(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	alpha.sql("UPDATE peers SET addr = ''")
	alpha.sendByRelay(beta, "task")
	testkit.Must(beta.Remove(t.Context(), "alpha"))
	runRounds(beta)
	alpha.cancelAll()
	alpha.tickHourlyFor(day)
	alpha.tick()
	wait := alpha.queryValue[int64]("SELECT value ->> 'next_at' FROM facts WHERE name GLOB 'query *'") - w.clock.Now().UnixMilli()
	testkit.Equal(t, "the delay is over a minute", wait > maxQueryBackoff.Milliseconds(), true)
	w.clock.Advance(stopRequestLife)
	alpha.tick()
	testkit.Equal(t, "stored queries", alpha.queries(), 0)
}
