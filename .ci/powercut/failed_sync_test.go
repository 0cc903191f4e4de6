//go:build linux

package powercut

import (
	"sync"
	"testing"
)

const (
	storeSync = `^fsync .*/relay\.db$`
	walSync   = `^fsync .*/relay\.db-wal$`
)

// pushUntil pushes batches until a fault hits.
func (l *ledger) pushUntil(r *relay, f *fault, b batch) {
	r.m.await(f.pattern, func() bool {
		if !l.push(r, l.idle, b) && !f.hit() {
			r.m.Fatalf("the relay refuses mail before the fault: %s", r.process)
		}
		return f.hit()
	})
}

// requireRefusal checks that the relay stops after a failed sync. If another thread made
// the sync, up to grace pushes may succeed before that thread sees the error.
func (l *ledger) requireRefusal(r *relay, f *fault, grace int) {
	m := r.m
	m.Helper()
	for accepted := 0; l.push(r, l.idle, oneMessage); accepted++ {
		if accepted == grace {
			m.Errorf("the relay still accepts mail after a failed sync")
			r.stop() // the audit then shows the damage
			break
		}
	}
	m.requireExit(f)
}

// recoverAndCut checks recovery from a failed sync. If the relay restarts before the
// power cut, it reads pages that exist only in the page cache.
func (l *ledger) recoverAndCut(m *machine, restartFirst bool) {
	m.Helper()
	m.crash()
	if restartFirst {
		r := m.startRelay()
		l.retry(r)
		for range 3 {
			l.mustPush(r, oneMessage)
		}
	}
	m.cutPower(keepNothing)
	l.restart(m)
}

// repeatBothOrders runs a scenario with and without a restart before the power cut.
func repeatBothOrders(t *testing.T, scenario func(*relay, *ledger), large bool) {
	t.Parallel()
	for name, restartFirst := range map[string]bool{"cut": false, "restart then cut": true} {
		repeat(t, name, func(m *machine) {
			if large {
				m.useLargeDisk()
			}
			r := m.startRelay()
			l := newLedger(r)
			l.mustPush(r, oneMessage)
			scenario(r, l)
			l.recoverAndCut(m, restartFirst)
		})
	}
}

// If a commit happens during a checkpoint, the checkpoint marks its pages as copied but
// does not sync them. If the next sync fails, those pages exist only in the WAL, and no
// checkpoint copies them again.
func TestFailedSyncAfterPartialCheckpoint(t *testing.T) {
	repeatBothOrders(t, func(r *relay, l *ledger) {
		m := r.m
		resume := make(chan struct{})
		release := sync.OnceFunc(func() { close(resume) })
		defer release()
		checkpoint := m.inject(&fault{pattern: `^write .*/relay\.db$`, stall: func() { <-resume }})
		l.mustPush(r, largeBatch)
		m.await("a background checkpoint", checkpoint.hit)
		l.mustPush(r, oneMessage)
		f := m.inject(&fault{pattern: storeSync, errno: m.diskError()})
		release()
		l.pushUntil(r, f, largeBatch)
		l.requireRefusal(r, f, 300)
	}, true)
}

func TestFailedSyncInWritersCheckpoint(t *testing.T) {
	repeatBothOrders(t, func(r *relay, l *ledger) {
		f := r.m.inject(&fault{pattern: storeSync, errno: r.m.diskError()})
		l.pushUntil(r, f, largeBatch)
		l.requireRefusal(r, f, 0)
	}, false)
}

func TestFailedSyncAtShutdown(t *testing.T) {
	repeatBothOrders(t, func(r *relay, _ *ledger) {
		f := r.m.inject(&fault{pattern: storeSync, errno: r.m.diskError()})
		r.stop()
		if !f.hit() {
			r.m.Fatalf("the relay stopped without a checkpoint: %s", r.process)
		}
		r.m.requireExit(f)
	}, false)
}

//test:gate
func TestFailedWALSync(t *testing.T) {
	repeatBothOrders(t, func(r *relay, l *ledger) {
		f := r.m.inject(&fault{pattern: walSync, skip: r.m.random.IntN(5), errno: r.m.diskError()})
		l.pushUntil(r, f, oneMessage)
		l.requireRefusal(r, f, 0)
	}, false)
}

// The killed relay leaves a commit whose WAL frames are only in the page cache. If the next
// relay appends to them, a power cut leaves a gap that hides every later commit.
func TestFailedWALSyncThenKill(t *testing.T) {
	t.Parallel()
	repeat(t, "restart then cut", func(m *machine) {
		m.useLargeDisk()
		r := m.startRelay()
		l := newLedger(r)
		l.mustPush(r, oneMessage)
		l.pushUntil(r, m.inject(&fault{pattern: walSync, errno: m.diskError(), stall: m.killAll}), batch{5, 9000})
		l.recoverAndCut(m, true)
	})
}
