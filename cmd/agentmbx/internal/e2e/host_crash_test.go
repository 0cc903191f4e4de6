package e2e

import (
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	_ "modernc.org/sqlite" // to read host.db directly
)

// TestCrashOfHostsAndRelay has two hosts exchange and acknowledge mail through a relay
// while the three processes are killed and restarted at random, one at a time. In the end,
// every message that send accepted must be in the other mailbox exactly once, with no work
// pending.
//
//test:crash gate
func TestCrashOfHostsAndRelay(t *testing.T) {
	if testing.Short() {
		t.Skip("long kill run: see make torture")
	}
	t.Parallel()
	rounds := envInt(t, "MBX_TORTURE_ROUNDS", 3)
	seed := uint64(envInt(t, "MBX_TORTURE_SEED", int(time.Now().UnixNano()&0x7fffffff)))
	t.Logf("MBX_TORTURE_SEED=%d MBX_TORTURE_ROUNDS=%d", seed, rounds)
	rnd := rand.New(rand.NewPCG(seed, 3))

	relayDir, relayAt := t.TempDir(), net.JoinHostPort("127.0.0.1", quietPort(t))
	relay := serveAt(t, relayDir, relayAt)
	home, work := homesOnRelay(t, relay)

	stop := make(chan struct{})
	var sent atomic.Int64
	var wg sync.WaitGroup
	for _, side := range [][2]*homeDir{{home, work}, {work, home}} {
		r := rand.New(rand.NewPCG(rnd.Uint64(), 4))
		wg.Go(func() { side[0].exchange(side[1], r, &sent, stop) })
	}
	epoch := relay.epoch
	for round := range rounds {
		for until := sent.Load() + 2 + rnd.Int64N(12); sent.Load() < until && !t.Failed(); {
			<-time.After(time.Millisecond)
		}
		<-time.After(time.Duration(rnd.IntN(300)) * time.Millisecond) // vary the moment of the kill
		victim := rnd.IntN(3)
		t.Logf("round %d: kill the %s", round, []string{"relay", "daemon of home", "daemon of work"}[victim])
		switch victim {
		case 0:
			relay.Kill()
			relay = serveAt(t, relayDir, relayAt)
			if relay.epoch != epoch {
				t.Errorf("round %d: got epoch %s; want %s as before the crash", round, relay.epoch, epoch)
			}
		case 1:
			home.daemon.Kill()
			home.start("--no-lan")
		case 2:
			work.daemon.Kill()
			work.start("--no-lan")
		}
	}
	close(stop)
	wg.Wait()
	converge(t, 3*time.Minute, home, work)
	t.Logf("%d messages from home, %d from work, each once", len(home.sent), len(work.sent))
	for _, h := range []*homeDir{home, work} {
		if len(h.sent) == 0 {
			t.Errorf("%s has sent nothing", h.name)
		}
		h.daemon.Stop()
	}
}
