//go:build linux

package powercut

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// runTraffic pushes, pulls and acks concurrently until a fault hits, and revokes a host
// meanwhile.
func (l *ledger) runTraffic(r *relay, f *fault) {
	m, doomed := r.m, r.enrol()
	m.inject(f)
	var hosts sync.WaitGroup
	var done atomic.Bool
	defer hosts.Wait()
	defer done.Store(true)
	loop := func(step func()) {
		hosts.Go(func() {
			for !done.Load() && !f.hit() {
				step()
			}
		})
	}
	for _, to := range []*wiretest.Host{l.idle, l.reader, l.reader} {
		random := rand.New(rand.NewPCG(m.random.Uint64(), 0))
		loop(func() {
			l.push(r, to, pick(random, oneMessage, oneMessage, batch{1, 50_000}, batch{20, 900}, largeBatch))
		})
	}
	loop(func() {
		l.receive(r)
		time.Sleep(10 * time.Millisecond) // leaves the processor to the senders
	})
	l.revoke(m, doomed)
	m.await(f.pattern, func() bool { return f.hit() || !r.running() })
	if !f.hit() {
		m.Fatalf("the relay ended before the fault: %s", r.process)
	}
}

// cutsInTraffic cuts the power in commits and in checkpoints.
func cutsInTraffic(m *machine) {
	r := m.startRelay()
	l := newLedger(r)
	l.mustPush(r, oneMessage)
	for i, f := range []*fault{
		{pattern: `^fsync .*/relay\.db-wal$`, skip: m.random.IntN(40)},
		{pattern: `^write .*/relay\.db-wal$`, skip: m.random.IntN(80)},
		{pattern: `^write .*/relay\.db$`, skip: m.random.IntN(300)},
		{pattern: `^fsync .*/relay\.db$`},
		{pattern: `^fsync .*/relay\.db-wal$`, skip: m.random.IntN(40)},
	} {
		f.errno = errKilled
		l.runTraffic(r, f)
		if i == 0 {
			m.cutPower(keepNothing)
		} else {
			m.cutPower(keepSome(m.random))
		}
		r = l.restart(m)
	}
	l.audit(r)
}

//test:gate
func TestCutsInTraffic(t *testing.T) {
	t.Parallel()
	repeat(t, "small disk with evidence", func(m *machine) {
		m.env = append(m.env, "MBX_EVIDENCE=true")
		cutsInTraffic(m)
	})
	repeat(t, "large disk", func(m *machine) {
		m.useLargeDisk()
		cutsInTraffic(m)
	})
}

// TestFailedWrites lets the relay either continue or exit. What it accepts before and
// after the errors must survive a power cut.
func TestFailedWrites(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"relay.db", "relay.db-wal"} {
		repeat(t, name, func(m *machine) {
			if m.random.IntN(2) == 0 {
				m.useLargeDisk()
			}
			r := m.startRelay()
			l := newLedger(r)
			for range 2 {
				f := &fault{pattern: "^write .*/" + name + "$", skip: m.random.IntN(60), times: pick(m.random, 1, 2, 5, 40), errno: m.diskError()}
				l.runTraffic(r, f)
				l.push(r, l.idle, largeBatch)
				f.disarm()
				m.await("the relay to accept mail or exit", func() bool { return !r.running() || l.push(r, l.idle, oneMessage) })
				if !r.running() {
					r = m.startRelay()
				}
				l.retry(r)
				l.mustPush(r, largeBatch)
				m.cutPower(keepSome(m.random))
				r = l.restart(m)
			}
		})
	}
}

// A failureRecorder keeps a scenario's fatal error instead of failing the test.
type failureRecorder struct {
	testing.TB
	failure string
}

func (f *failureRecorder) Fatalf(format string, args ...any) {
	f.failure = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

// TestIgnoredSyncIsDetected shows that the scenarios can fail.
func TestIgnoredSyncIsDetected(t *testing.T) {
	requireFUSE(t)
	t.Parallel()
	m := newMachine(t)
	d := newDisk()
	d.ignoreSyncs = true
	m.boot(d)
	recorder := &failureRecorder{TB: t}
	m.TB = recorder
	done := make(chan struct{})
	go func() {
		defer close(done)
		cutsInTraffic(m)
	}()
	<-done
	m.TB = t
	if !strings.Contains(recorder.failure, lossMessage) {
		t.Errorf("got failure %q; want %q", recorder.failure, lossMessage)
	}
}
