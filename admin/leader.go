package admin

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/store"
)

// membership is this process's state as a replica of a shared store.
type membership struct {
	elected chan *term    // passes a new term to runReplica
	wake    chan struct{} // requests a renewal now

	// mu is held during each write of the lease or the replica's entry.
	mu        sync.Mutex
	stop      func() // ends the renewals; nil while there are none
	candidate bool   // it takes a free lease
	term      *term  // nil unless it is the leader or is ending the leader's work

	healthMu     sync.Mutex
	since, until time.Time // the current series of successful renewals, on the monotonic clock
}

// term is one period as the leader.
type term struct {
	n      int64
	ctx    context.Context // ends when the lease is lost or was not renewed in time
	cancel context.CancelCauseFunc
	expiry *time.Timer
}

func (t *term) end() { t.cancel(store.ErrNotLeader) }

// leased reports whether some process holds the lease.
func leased(lease store.Lease, now time.Time) bool {
	return lease.Holder != "" && jobs.Unexpired(lease.Expires, now)
}

// holdLease extends the lease if it has the given term, or takes a free one if that is 0.
// It returns the term that this process then holds, or 0.
func (l *Local) holdLease(tx store.SharedTx, held int64) (int64, error) {
	now, err := tx.Now()
	if err != nil {
		return 0, err
	}
	lease, err := tx.Lease()
	switch {
	case err != nil:
		return 0, err
	case held != 0 && (lease.Holder != l.id || lease.Term != held), held == 0 && lease.Holder != l.id && leased(lease, now):
		return 0, nil
	case held == 0:
		held = max(lease.Term+1, now.UnixMilli()) // a failover may have lost later terms
	}
	return held, tx.SetLease(store.Lease{Holder: l.id, Term: held, Expires: now.Add(l.o.LeaseTime)})
}

// releaseLease frees the lease if this process holds it.
func (l *Local) releaseLease(tx store.SharedTx) error {
	lease, err := tx.Lease()
	if err != nil || lease.Holder != l.id {
		return err
	}
	if lease.Expires, err = tx.Now(); err != nil {
		return err
	}
	lease.Holder = ""
	return tx.SetLease(lease)
}

// updateShared runs a short transaction on the shared store.
func (l *Local) updateShared(ctx context.Context, fn func(tx store.Tx, shared store.SharedTx) error) error {
	ctx, cancel := context.WithTimeout(ctx, l.o.LeaseTime/2)
	defer cancel()
	return l.o.Store.Update(ctx, func(tx store.Tx) error { return fn(tx, tx.(store.SharedTx)) })
}

// renew extends this replica's entry and, in the same transaction, takes or extends the lease.
func (l *Local) renew(ctx context.Context) error {
	m := &l.member
	m.mu.Lock()
	defer m.mu.Unlock()
	var had, has int64
	if m.term != nil {
		had = m.term.n
	}
	wanted := m.term == nil && m.candidate || m.term != nil && m.term.ctx.Err() == nil
	began, steady := time.Now(), l.steady()
	err := l.updateShared(ctx, func(tx store.Tx, shared store.SharedTx) (err error) {
		if err := l.putReplica(shared); err != nil || !wanted {
			return err
		}
		if has, err = l.holdLease(shared, had); err != nil || has == 0 || !steady {
			return err
		}
		return l.removeDeadReplicas(tx, shared)
	})
	l.noteRenewal(began, err)
	if err != nil {
		return err
	}
	// The term ends here before the lease expires in the database.
	left := l.o.LeaseTime*9/10 - time.Since(began)
	switch {
	case had != 0 && has == had:
		m.term.expiry.Reset(left)
	case had != 0:
		m.term.end()
	case has != 0:
		t := &term{n: has}
		t.ctx, t.cancel = context.WithCancelCause(context.Background())
		t.expiry = time.AfterFunc(left, t.end)
		m.term = t
		m.elected <- t
	}
	return nil
}

func (l *Local) noteRenewal(began time.Time, err error) {
	m := &l.member
	m.healthMu.Lock()
	defer m.healthMu.Unlock()
	now := time.Now()
	if err != nil || now.Sub(m.until) > l.o.LeaseTime/2 {
		m.since = now
	}
	m.until = began
	if err != nil {
		m.until = time.Time{}
	}
}

// steady reports whether the database has accepted every renewal for a whole lease time.
// Only then does an expired entry prove that its process is gone.
func (l *Local) steady() bool {
	m := &l.member
	m.healthMu.Lock()
	defer m.healthMu.Unlock()
	return time.Since(m.until) <= l.o.LeaseTime/2 && m.until.Sub(m.since) >= l.o.LeaseTime
}

// startRenewing renews in the background until stopRenewing. That outlasts RunJobs, because
// a replica is live until its last request has ended.
func (l *Local) startRenewing() {
	m := &l.member
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.stop != nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	var loop sync.WaitGroup
	loop.Go(func() { l.keepRenewing(ctx) })
	m.stop = func() { cancel(); loop.Wait() }
}

func (l *Local) stopRenewing() {
	m := &l.member
	m.mu.Lock()
	stop := m.stop
	m.stop = nil
	m.mu.Unlock()
	if stop != nil {
		stop()
	}
}

func (l *Local) keepRenewing(ctx context.Context) {
	log := l.o.Backups.Log
	for failing := false; ; {
		pause := l.o.LeaseTime / 4
		if failing {
			pause = l.o.LeaseTime / 10
		}
		select {
		case <-ctx.Done():
			return
		case <-l.member.wake:
		case <-time.After(pause):
		}
		err := l.renew(ctx)
		switch {
		case ctx.Err() != nil || errors.Is(err, store.ErrClosed):
			return
		case err != nil && !failing:
			log.Warn("cannot renew this replica's registration; retrying", "err", err)
		case err == nil && failing:
			log.Info("this replica is registered again")
		}
		failing = err != nil
	}
}

// runReplica does the leader's work whenever this process gets the lease, until ctx ends.
func (l *Local) runReplica(ctx context.Context) {
	m := &l.member
	l.startRenewing()
	for ctx.Err() == nil {
		m.mu.Lock()
		m.candidate = true
		m.mu.Unlock()
		signal(m.wake)
		select {
		case t := <-m.elected:
			l.lead(ctx, t)
		case <-ctx.Done():
		}
		l.resign(ctx)
	}
}

// lead returns when ctx or the term has ended, and all of the term's work with it.
func (l *Local) lead(ctx context.Context, t *term) {
	log := l.o.Backups.Log
	log.Info("this replica is the leader", "term", t.n)
	work, cancel := context.WithCancelCause(store.WithTerm(ctx, t.n))
	defer cancel(nil)
	defer context.AfterFunc(t.ctx, func() { cancel(store.ErrNotLeader) })()
	var background sync.WaitGroup
	if l.o.Offsite != nil {
		l.offsite.forgetFailures()
		background.Go(func() { l.runOffsite(work) })
	}
	l.jobs.Lead(work, l.steady)
	background.Wait()
	if t.ctx.Err() != nil {
		log.Warn("this replica is no longer the leader: its lease was not renewed in time", "term", t.n)
	}
}

// resign releases the lease, so that another replica need not wait for it to expire.
func (l *Local) resign(ctx context.Context) {
	m := &l.member
	m.mu.Lock()
	defer m.mu.Unlock()
	t := m.term
	m.candidate, m.term = false, nil
	if t == nil {
		return
	}
	select {
	case <-m.elected: // it was elected as ctx ended
	default:
	}
	t.expiry.Stop()
	t.end()
	l.release(ctx)
}

func (l *Local) release(ctx context.Context) {
	err := l.updateShared(context.WithoutCancel(ctx), func(_ store.Tx, tx store.SharedTx) error { return l.releaseLease(tx) })
	if err != nil {
		l.o.Backups.Log.Warn("cannot release the leader's lease; another replica can take over when it expires", "err", err)
	}
}

// ifLeaderless takes the lease for one call of fn. It does nothing if there is a leader.
func (l *Local) ifLeaderless(ctx context.Context, fn func(context.Context) error) error {
	m := &l.member
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.term != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, l.o.LeaseTime*9/10)
	defer cancel()
	var n int64
	if err := l.updateShared(ctx, func(_ store.Tx, tx store.SharedTx) (err error) { n, err = l.holdLease(tx, 0); return err }); err != nil || n == 0 {
		return err
	}
	defer l.release(ctx)
	return fn(store.WithTerm(ctx, n))
}

// leads reports whether ctx belongs to the one process that does the store's background work.
func (l *Local) leads(ctx context.Context) bool { return !l.shared || store.Term(ctx) != 0 }

// checkTerm returns store.ErrNotLeader if the term in ctx is over. It precedes effects
// outside the store, which no transaction fences.
func (l *Local) checkTerm(ctx context.Context) error {
	if store.Term(ctx) == 0 {
		return nil
	}
	if err := l.o.Store.Update(ctx, func(store.Tx) error { return nil }); err != nil {
		return fmt.Errorf("confirm the leader's lease: %w", err)
	}
	return nil
}

// signal wakes the receiver of a channel with a buffer of one.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
