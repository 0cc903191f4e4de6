package host

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/testkit"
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

// The clock stands still in these tests, so no backoff ends by itself.

func TestNewMailTakesTheBacklogOverTheLAN(t *testing.T) {
	for name, relay := range map[string]bool{"queued here": false, "at the relay": true} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := w.pairedHosts(true)
			if relay {
				beta.tick()
			}
			beta.lanUp.Store(false)
			ids := alpha.sendMany(beta, hostdb.MaxDue+5)
			alpha.lanFailedTwice()
			alpha.syncAll()
			testkit.Equal(t, "the relay has the backlog", w.relay.queued(beta) > 0, relay)

			beta.lanUp.Store(true)
			ids = append(ids, alpha.send(beta, "stop"))
			alpha.tick()
			beta.wantArrivals(ids)
			beta.syncAll()
			beta.wantArrivals(ids)
		})
	}
}

func TestNewMailTakesTheBacklogToTheRelay(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	alpha.SwitchLANOff()
	w.relay.on("POST", itemsPath, refusing(503, ""))
	ids := append([]string{alpha.sendBytes(30_000, "reviewer@beta").ID}, alpha.sendMany(beta, hostdb.MaxDue+5)...)
	alpha.syncAll()

	ids = append(ids, alpha.send(beta, "during the outage"))
	testkit.Equal(t, "messages pushed to test the relay", alpha.tick().Relay.Failed, 1)
	testkit.Contains(t, "the new message's cause", alpha.rowError(ids[len(ids)-1]), "503")
	testkit.Equal(t, "anything due", testkit.Must(alpha.anyDue(t.Context())), false)

	w.relay.intercept(nil)
	alpha.ahead.Store(-1000) // IDs must ascend anyway
	ids = append(ids, alpha.send(beta, "stop"))
	alpha.syncAll()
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
	alpha.syncAll()
	beta.syncAll()
	beta.wantArrivals(ids)
}

func TestMessageLargerThanTheQuotaBlocksNothing(t *testing.T) {
	w := newWorld(t, func(l *relay.Limits) { l.MaxSenderBytes = 20_000 })
	alpha, beta := w.enrolledPair()
	alpha.SwitchLANOff()
	small := alpha.sendMany(beta, 1)
	alpha.sendBytes(30_000, "reviewer@beta")
	alpha.syncAll()
	small = append(small, alpha.send(beta, "after it"))
	alpha.syncAll()
	beta.syncAll()
	beta.wantArrivals(small)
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
			alpha.syncAll()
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
