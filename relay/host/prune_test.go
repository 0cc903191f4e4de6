package host

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

func TestPrunedMailIsConfirmedButNotDeliveredAgain(t *testing.T) {
	for _, days := range []time.Duration{22, 1000} {
		t.Run(fmt.Sprintf("%d days", days), func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := relayOnlyPair(w)
			msg := alpha.send(beta, "do this once")
			restore := alpha.snapshot()
			runRounds(alpha, beta)
			must(beta.Ack(t.Context(), "reviewer", msg, "", ""))
			same(t, "pruned", must(beta.Prune(t.Context(), 0)).Removed, 1)
			beta.tick()
			w.advance(days * 24 * time.Hour)
			beta.tick()
			w.relay.wipe()
			restore()
			runRounds(beta, alpha)
			same(t, "copies", beta.copiesOf(msg), 0)
			same(t, "state", alpha.routeState(msg), "confirmed")
		})
	}
}

func TestPruneFreesDiskSpace(t *testing.T) {
	skipBulkTest(t)
	w := newWorld(t)
	alpha := w.host("alpha")
	daemon := must(Open(t.Context(), alpha.opts))
	defer daemon.Close()
	for _, n := range []int{10, 50} { // a full vacuum, then several incremental steps
		for range n {
			must(alpha.Ack(t.Context(), "owner", alpha.sendBytes(200_000, "owner").ID, "", ""))
		}
		w.advance(time.Second)
		must(alpha.Prune(t.Context(), 0))
		var size int64
		for _, path := range must(filepath.Glob(filepath.Join(alpha.opts.Home, hostdb.FileName+"*"))) {
			size += must(os.Stat(path)).Size()
		}
		if size > 400_000 {
			t.Errorf("got %d bytes after pruning %d messages; want under 400000", size, n)
		}
		must(daemon.Tick(t.Context()))
	}
}
