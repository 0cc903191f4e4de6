package host

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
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
			testkit.Equal(t, "pruned", testkit.Must(beta.pruneMail(t.Context(), PruneOptions{})).Removed, 1)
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
	switchOffAutoVacuum(t, alpha.Host)
	daemon := testkit.Must(Open(t.Context(), alpha.opts))
	defer daemon.Close()
	for _, n := range []int{10, 50} { // a full vacuum, then several incremental steps
		for range n {
			testkit.Must(alpha.Ack(t.Context(), "owner", alpha.sendBytes(200_000, "owner").ID, "", ""))
		}
		w.clock.Advance(time.Second)
		testkit.Must(alpha.pruneMail(t.Context(), PruneOptions{}))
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

// switchOffAutoVacuum gives host.db the form in which 0.11.0 created it.
func switchOffAutoVacuum(t *testing.T, h *Host) {
	testkit.Must(h.db.File.Exec("PRAGMA auto_vacuum = none; VACUUM; PRAGMA wal_checkpoint(TRUNCATE)"))
}

//test:slow
func TestPruneThatFailsCountsWhatItRemoved(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	var last string
	for range 510 {
		last = alpha.sendBytes(1, "owner").ID
		testkit.Must(alpha.Ack(t.Context(), "owner", last, "", ""))
	}
	w.clock.Advance(time.Second)
	testkit.Must(alpha.db.File.Exec("CREATE TRIGGER keep BEFORE DELETE ON messages WHEN old.id = '" + last + "' BEGIN SELECT raise(FAIL, 'no'); END"))
	pruned, err := alpha.pruneMail(t.Context(), PruneOptions{})
	testkit.Contains(t, "error", fmt.Sprint(err), "removed 500 messages, then stopped")
	testkit.Equal(t, "removed", pruned.Removed, 500)
	testkit.Equal(t, "left", alpha.count("messages"), 10)
}

func TestPruneThatCannotCommitCountsNothing(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	id := alpha.sendBytes(1, "owner").ID
	testkit.Must(alpha.Ack(t.Context(), "owner", id, "", ""))
	w.clock.Advance(time.Second)
	testkit.Must(alpha.db.File.Exec("CREATE TABLE keep (msg TEXT REFERENCES messages (id) DEFERRABLE INITIALLY DEFERRED); INSERT INTO keep VALUES ('" + id + "')"))
	pruned, err := alpha.pruneMail(t.Context(), PruneOptions{})
	testkit.Contains(t, "error", fmt.Sprint(err), "removed 0 messages, then stopped")
	testkit.Equal(t, "removed", pruned.Removed, 0)
}
