package host

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/pace"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// sendMany sends n messages, and returns their IDs.
func (h *testHost) sendMany(to *testHost, n int) (ids []string) {
	for range n {
		ids = append(ids, h.send(to, "one of many"))
	}
	return ids
}

// wantArrivals checks that h has received exactly these messages, in this order.
func (h *testHost) wantArrivals(want []string) {
	h.w.t.Helper()
	var got []string
	for _, m := range testkit.Must(h.Inbox(context.Background(), "reviewer", "", true, 1000)) {
		got = append(got, m.ID)
	}
	if !slices.Equal(got, want) {
		h.w.t.Errorf("got %v; want %v", got, want)
	}
}

func (h *testHost) syncAll() Report { return testkit.Must(h.Once(context.Background())) }

// syncAfterBackoff checks that the relay gets no mail until the first backoff ends, and then syncs.
func (h *testHost) syncAfterBackoff() {
	h.w.t.Helper()
	h.w.clock.Advance(hostdb.FirstBackoff - time.Second)
	testkit.Equal(h.w.t, "accepted during the backoff", h.syncAll().Relay.Accepted, 0)
	h.w.clock.Advance(time.Second)
	h.syncAll()
}

// The clock stands still in these tests, so no backoff ends by itself.

func TestNewMailTakesTheBacklogOverTheLAN(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	beta.lanUp.Store(false)
	ids := alpha.sendMany(beta, hostdb.MaxDue+5)
	alpha.lanFailedTwice()
	alpha.syncAll()

	beta.lanUp.Store(true)
	ids = append(ids, alpha.send(beta, "stop"))
	alpha.tick()
	beta.wantArrivals(ids)
}

func TestHeldMailDoesNotCrossTheLAN(t *testing.T) {
	for name, change := range map[string]func(w *world, beta *testHost){
		"the relay works":   func(*world, *testHost) {},
		"the relay is down": func(w *world, _ *testHost) { w.relay.intercept(requestLost) },
		"pushes fail in a new epoch": func(w *world, _ *testHost) {
			w.relay.newEpoch()
			w.relay.on("POST", itemsPath, refusing(503, ""))
		},
		"the peer rotates its key": func(w *world, beta *testHost) { testkit.Must(beta.RotateKey(w.t.Context())) },
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := w.pairedHosts(true)
			beta.tick()
			held := alpha.sendByRelay(beta, "held")
			w.relay.changeMailOf(alpha, relay.MailHold)
			change(w, beta)
			var ids []string
			for range 2 {
				w.clock.Advance(hostdb.FirstResend)
				ids = append(ids, alpha.send(beta, "new"))
				runRounds(alpha, beta)
			}
			beta.wantArrivals(ids)

			w.relay.intercept(nil)
			w.relay.changeMailOf(alpha, relay.MailRelease)
			runRounds(alpha, beta)
			wantConfirmedOnce(alpha, beta, held)
		})
	}
}

func TestRelayedMailKeepsItsOrderOnceTheRelayIsUnset(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	beta.tick()
	relayed := alpha.sendByRelay(beta, "relayed")
	alpha.Host.opts.RelayURL = ""
	beta.lanUp.Store(false)
	alpha.tick()
	beta.lanUp.Store(true)
	stop := alpha.send(beta, "stop")
	alpha.tick()
	beta.wantArrivals([]string{relayed, stop})
}

func TestSettingARelayEndsTheBackoffOfLANMail(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	alpha.Host.opts.RelayURL = ""
	first := alpha.send(beta, "first")
	alpha.syncAll()
	alpha.Host.opts.RelayURL = w.relay.url
	stop := alpha.send(beta, "stop")
	alpha.syncAll()
	beta.syncAll()
	beta.wantArrivals([]string{first, stop})
}

func TestNewMailWaitsForTheBackoffOfTheBacklog(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	alpha.SwitchLANOff()
	w.relay.on("POST", itemsPath, refusing(503, ""))
	ids := append([]string{alpha.sendBytes(30_000, "reviewer@beta").ID}, alpha.sendMany(beta, hostdb.MaxDue+5)...)
	alpha.syncAll()

	ids = append(ids, alpha.send(beta, "during the outage"))
	testkit.Equal(t, "messages pushed", alpha.tick().Relay.Failed, 0)
	testkit.Contains(t, "the new message's cause", alpha.rowError(ids[len(ids)-1]), "503")
	testkit.Equal(t, "anything due", testkit.Must(alpha.anyDue(t.Context())), false)

	w.relay.intercept(nil)
	alpha.ahead.Store(-1000) // IDs must ascend anyway
	ids = append(ids, alpha.send(beta, "stop"))
	alpha.ahead.Store(0)
	alpha.syncAfterBackoff()
	beta.syncAll()
	beta.wantArrivals(ids)
}

func TestMailOverAQuotaKeepsItsOrder(t *testing.T) {
	w := newWorld(t, func(l *relay.Limits) { l.MaxSenderItems = 3 })
	alpha, beta := w.enrolledPair()
	alpha.SwitchLANOff()
	var ids []string
	for range 4 {
		ids = append(ids, alpha.sendBytes(9000, "reviewer@beta").ID)
	}
	alpha.syncAll()
	beta.syncAll()
	ids = append(ids, alpha.send(beta, "stop"))
	alpha.syncAfterBackoff()
	beta.syncAll()
	beta.wantArrivals(ids)
}

func TestLaterMailDoesNotShortenTheBackoff(t *testing.T) {
	for name, limit := range map[string]func(*relay.Limits){
		"items": func(l *relay.Limits) { l.MaxSenderItems = 1 },
		"bytes": func(l *relay.Limits) { l.MaxSenderBytes = 40_000 },
		"rate":  func(l *relay.Limits) { l.PushesPerMinute = 1 },
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, limit)
			alpha, beta := w.enrolledPair()
			alpha.SwitchLANOff()
			alpha.sendBytes(9000, "reviewer@beta")
			alpha.tick()
			pushes := w.relay.pushes()
			refused := alpha.sendBytes(9000, "reviewer@beta").ID
			for range 8 {
				alpha.send(beta, "later")
				alpha.relay.budget = pace.New(0) // pacing would wait for a real minute
				alpha.tick()
				w.clock.Advance(hostdb.FirstBackoff / 2)
			}
			testkit.Equal(t, "pushes, after 0, 5 and 15 s", len(pushes()[refused]), 3)
		})
	}
}

func TestOnlySmallerMailPassesAMessageThatDoesNotFit(t *testing.T) {
	for name, c := range map[string]struct {
		size  int
		limit func(*relay.Limits)
	}{
		"sender share": {9000, func(l *relay.Limits) { l.MaxSenderBytes = 70_000 }},
		"queue bytes":  {1000, func(l *relay.Limits) { l.MaxQueueBytes = 9500 }},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, c.limit)
			alpha, beta := w.enrolledPair()
			alpha.SwitchLANOff()
			send := func(size int) string {
				defer alpha.syncAll()
				return alpha.sendBytes(size, "reviewer@beta").ID
			}
			first, second, refused := send(c.size), send(c.size), send(c.size)
			testkit.Contains(t, "cause", alpha.rowError(refused), name)
			small := send(10)
			beta.syncAll()
			beta.wantArrivals([]string{first, second, small})

			equal, half := send(c.size), send(c.size/2)
			testkit.Contains(t, "cause of the wait", alpha.rowError(equal), name)
			beta.syncAll()
			alpha.syncAfterBackoff()
			beta.syncAll()
			beta.wantArrivals([]string{first, second, small, half, refused, equal})
		})
	}
}

func TestMessageLargerThanTheQuotaBlocksNothing(t *testing.T) {
	w := newWorld(t, func(l *relay.Limits) { l.MaxSenderBytes = 20_000 })
	alpha, beta := w.enrolledPair()
	alpha.SwitchLANOff()
	small := alpha.sendMany(beta, 1)
	alpha.sendBytes(30_000, "reviewer@beta")
	alpha.syncAll()
	w.clock.Advance(hostdb.FirstBackoff)
	w.relay.on("POST", itemsPath, refusing(503, "")) // another cause does not give it its place back
	testkit.Equal(t, "failed retries", alpha.tick().Relay.Failed, 1)
	w.relay.intercept(nil)
	small = append(small, alpha.send(beta, "after it"))
	alpha.syncAll()
	beta.syncAll()
	beta.wantArrivals(small)
}

func TestFailedPushOfOldMailDelaysNewMailOnlyBriefly(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	alpha.SwitchLANOff()
	old := alpha.send(beta, "old")
	alpha.sql("UPDATE outbox SET attempts = 20")
	w.relay.on("POST", itemsPath, refusing(503, ""))
	alpha.tick()
	w.relay.intercept(nil)
	stop := alpha.send(beta, "stop")
	w.clock.Advance(maxPushBackoff - hostdb.FirstBackoff)
	alpha.syncAfterBackoff()
	beta.syncAll()
	beta.wantArrivals([]string{old, stop})
}

func TestPassingFailureKeepsTheOrder(t *testing.T) {
	queueFull := func(out http.ResponseWriter, in *http.Request, _ http.Handler) {
		var push struct{ Items []pushResult }
		testkit.NoError(t, json.NewDecoder(in.Body).Decode(&push))
		writeJSON(out, pushResponse{[]pushResult{{ItemID: push.Items[0].ItemID, Status: "rejected:quota:queue depth exceeded for beta", Targets: []byte("[]")}}})
	}
	for _, c := range []struct {
		name string
		size int
		fail middleware
	}{
		{"502", 10, refusing(502, "")},
		{"unreachable", 10, requestLost},
		{"queue depth", 10_000, queueFull},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := w.enrolledPair()
			alpha.SwitchLANOff()
			w.relay.on("POST", itemsPath, c.fail)
			deploy := alpha.sendBytes(c.size, "reviewer@beta").ID
			alpha.syncAll()
			testkit.Contains(t, "cause", alpha.rowError(deploy), c.name)
			w.relay.intercept(nil)
			stop := alpha.send(beta, "stop")
			alpha.syncAfterBackoff()
			beta.syncAll()
			beta.wantArrivals([]string{deploy, stop})
		})
	}
}

func TestQuarantinedMailIsNotOvertaken(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.host("alpha"), w.host("beta")
	alpha.pin(beta, "")
	beta.tick()
	ids := alpha.sendMany(beta, maxQuarantineRetries+1)
	alpha.syncAll()
	testkit.Equal(t, "quarantined", beta.syncAll().Relay.Quarantined, len(ids))
	beta.pin(alpha, "")
	ids = append(ids, alpha.send(beta, "stop"))
	alpha.syncAll()
	beta.syncAll()
	beta.wantArrivals(ids)
}

func TestProbeEndsTheBackoffOfAPeerThatIsBack(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(false)
	ids := alpha.sendMany(beta, 2)
	alpha.syncAll()
	alpha.sql("UPDATE peers SET addr = ?", beta.addr)
	testkit.NoError(t, alpha.lan.probePeers(t.Context()))
	alpha.tick()
	beta.wantArrivals(ids)
}
