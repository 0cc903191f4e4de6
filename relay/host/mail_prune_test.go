package host

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/testkit"
)

func TestPrunedMailIsConfirmedButNotDeliveredAgain(t *testing.T) {
	for _, days := range []time.Duration{22, 1000} {
		t.Run(fmt.Sprintf("%d days", days), func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := relayOnlyPair(w)
			msg := alpha.send(beta, "do this once")
			restore := alpha.snapshot()
			runRounds(alpha, beta)
			testkit.Must(beta.Ack(t.Context(), "reviewer", msg, "", ""))
			testkit.Equal(t, "pruned", testkit.Must(beta.Prune(t.Context(), 0)).Removed, 1)
			beta.tick()
			w.clock.Advance(days * 24 * time.Hour)
			beta.tick()
			w.relay.wipe()
			restore()
			runRounds(beta, alpha)
			testkit.Equal(t, "copies", beta.copiesOf(msg), 0)
			testkit.Equal(t, "state", alpha.routeState(msg), "confirmed")
		})
	}
}

func TestPruneFreesDiskSpace(t *testing.T) {
	skipBulkTest(t)
	w := newWorld(t)
	alpha := w.host("alpha")
	daemon := testkit.Must(Open(t.Context(), alpha.opts))
	defer daemon.Close()
	for _, n := range []int{10, 50} { // a full vacuum, then several incremental steps
		for range n {
			testkit.Must(alpha.Ack(t.Context(), "owner", alpha.sendBytes(200_000, "owner").ID, "", ""))
		}
		w.clock.Advance(time.Second)
		testkit.Must(alpha.Prune(t.Context(), 0))
		var size int64
		for _, path := range testkit.Must(filepath.Glob(filepath.Join(alpha.opts.Home, hostdb.FileName+"*"))) {
			size += testkit.Must(os.Stat(path)).Size()
		}
		if size > 400_000 {
			t.Errorf("got %d bytes after pruning %d messages; want under 400000", size, n)
		}
		testkit.Must(daemon.Tick(t.Context()))
	}
}
