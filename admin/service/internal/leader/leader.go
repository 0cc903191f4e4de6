// Package leader elects the one replica of a shared store that runs the scheduled work.
//
// Each replica renews its entry in the store, and takes or extends the lease in the same
// transaction. The leader works under a term, so the store rejects its writes once
// another replica has taken over.
package leader

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/admin/internal/liveness"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/store"
)

// Options configures an [Elector].
type Options struct {
	Store     store.Store
	ID        string // identifies this process
	LeaseTime time.Duration
	Log       *slog.Logger
	// Register writes this replica's entry, at each renewal.
	Register func(store.Tx) error
	// RemoveDead removes the entries of crashed replicas. Only the leader calls it, and only
	// while [Elector.Steady] is true.
	RemoveDead func(store.Tx) error
}

// Elector is this process's part in the election. It is safe for concurrent use.
type Elector struct {
	Options
	elected chan *term    // passes a new term to Run
	wake    chan struct{} // requests a renewal now

	// mu is held during each write of the lease or the replica's entry.
	mu          sync.Mutex
	stop        func()    // ends the renewals; nil while there are none
	candidate   bool      // whether this process takes a free lease
	term        *term     // nil unless it is the leader or is ending the leader's work
	firstExpiry time.Time // of the replicas' entries, when they were last checked

	renewals liveness.Observer
	follows  atomic.Bool
}

// New returns an Elector that has not joined yet.
func New(o Options) *Elector {
	return &Elector{Options: o, elected: make(chan *term, 1), wake: make(chan struct{}, 1), renewals: liveness.Observer{LeaseTime: o.LeaseTime}}
}

// Join registers this replica until Leave or Stop. If that fails, it is retried in the
// background.
func (e *Elector) Join(ctx context.Context) error {
	defer e.startRenewing()
	return e.renewOnce(ctx)
}

// Leave ends the renewals, frees the lease and removes this replica's entry.
func (e *Elector) Leave(ctx context.Context) error {
	e.Stop()
	return e.Update(ctx, func(tx store.Tx) error {
		if err := e.releaseLease(tx); err != nil {
			return err
		}
		return tx.RemoveEntry(store.EntryReplica, e.ID)
	})
}

// Run calls lead whenever this process gets the lease, until ctx ends. The context that
// lead receives has the term and ends with it. lead must finish all its work before it returns.
func (e *Elector) Run(ctx context.Context, lead func(context.Context)) {
	e.startRenewing()
	for ctx.Err() == nil {
		e.mu.Lock()
		e.candidate = true
		e.mu.Unlock()
		select {
		case e.wake <- struct{}{}:
		default:
		}
		select {
		case t := <-e.elected:
			e.serveTerm(ctx, t, lead)
		case <-ctx.Done():
		}
		e.resign(ctx)
	}
}

func (e *Elector) serveTerm(ctx context.Context, t *term, lead func(context.Context)) {
	e.Log.Info("this replica is the leader", "term", t.n)
	work, cancel := context.WithCancelCause(store.WithTerm(ctx, t.n))
	defer cancel(nil)
	defer context.AfterFunc(t.ctx, func() { cancel(store.ErrNotLeader) })()
	lead(work)
	if t.ctx.Err() != nil {
		e.Log.Warn("this replica is no longer the leader: its lease was not renewed in time", "term", t.n)
	}
}

// Update runs a transaction that may take at most half of the lease time.
func (e *Elector) Update(ctx context.Context, fn func(store.Tx) error) error {
	ctx, cancel := context.WithTimeout(ctx, e.LeaseTime/2)
	defer cancel()
	return e.Store.Update(ctx, fn)
}

// term is one period as the leader.
type term struct {
	n      int64
	ctx    context.Context // ends when the lease is lost or was not renewed in time
	cancel context.CancelCauseFunc
	expiry *time.Timer
}

func (t *term) end() { t.cancel(store.ErrNotLeader) }

// Held reports whether some process holds the lease.
func Held(lease store.Lease, now time.Time) bool {
	return lease.Holder != "" && jobs.Unexpired(lease.Expires, now)
}

// holdLease extends the lease if it has the given term, or takes a free one if that is 0.
// It returns the term that this process then holds, or 0.
func (e *Elector) holdLease(tx store.Tx, held int64) (int64, error) {
	now, err := tx.Now()
	if err != nil {
		return 0, err
	}
	lease, err := tx.Lease()
	if err != nil {
		return 0, err
	}
	stillOurs := lease.Holder == e.ID && lease.Term == held
	heldByAnother := lease.Holder != e.ID && Held(lease, now)
	switch {
	case held != 0 && !stillOurs:
		return 0, nil
	case held == 0 && heldByAnother:
		return 0, nil
	case held == 0:
		held = max(lease.Term+1, now.UnixMilli()) // a failover may have lost later terms
	}
	return held, tx.SetLease(store.Lease{Holder: e.ID, Term: held, Expires: now.Add(e.LeaseTime)})
}

func (e *Elector) isHeldByAnother(tx store.Tx) (bool, error) {
	now, errNow := tx.Now()
	lease, err := tx.Lease()
	return lease.Holder != e.ID && Held(lease, now), errors.Join(errNow, err)
}

// Follows reports whether another process had the lease at the last renewal that succeeded. It
// does not block, and does not change while the database is down or read-only.
func (e *Elector) Follows() bool { return e.follows.Load() }

// releaseLease frees the lease if this process holds it.
func (e *Elector) releaseLease(tx store.Tx) error {
	lease, err := tx.Lease()
	if err != nil || lease.Holder != e.ID {
		return err
	}
	if lease.Expires, err = tx.Now(); err != nil {
		return err
	}
	lease.Holder = ""
	return tx.SetLease(lease)
}

// renewOnce extends this replica's entry and, in the same transaction, takes or extends the lease.
func (e *Elector) renewOnce(ctx context.Context) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	var had, has int64
	wantsLease := e.candidate
	if e.term != nil {
		had, wantsLease = e.term.n, e.term.ctx.Err() == nil
	}
	began := time.Now()
	var info store.Info
	var follows bool
	err := e.Update(ctx, func(tx store.Tx) (err error) {
		if info, err = tx.Info(); err != nil {
			return err
		}
		if err := e.Register(tx); err != nil {
			return err
		}
		if wantsLease {
			has, err = e.holdLease(tx, had)
			follows = has == 0
		} else {
			follows, err = e.isHeldByAnother(tx)
		}
		if err != nil {
			return err
		}
		if has != 0 && e.SteadyIn(info.Epoch) && !e.allRenewed(tx) {
			return e.RemoveDead(tx)
		}
		tx.MarkRoutine()
		return nil
	})
	e.renewals.Record(began, info.Epoch, err)
	if err != nil {
		return err
	}
	e.follows.Store(follows)
	// The term ends here before the lease expires in the database.
	left := e.LeaseTime*9/10 - time.Since(began)
	switch {
	case had != 0 && has == had:
		e.term.expiry.Reset(left)
	case had != 0:
		e.term.end()
	case has != 0:
		t := &term{n: has}
		t.ctx, t.cancel = context.WithCancelCause(context.Background())
		t.expiry = time.AfterFunc(left, t.end)
		e.term = t
		e.elected <- t
	}
	return nil
}

// allRenewed reports whether every replica's entry is known to be unexpired, without reading
// them. After an error it returns false, so that the caller reads them.
func (e *Elector) allRenewed(tx store.Tx) bool {
	now, err := tx.Now()
	if err != nil {
		return false
	}
	if jobs.Unexpired(e.firstExpiry, now) {
		return true
	}
	var last time.Time
	e.firstExpiry, last, err = tx.ExpiryRange(store.EntryReplica)
	return err == nil && jobs.Unexpired(e.firstExpiry, now) && jobs.Unexpired(last, now)
}

// Steady is [Elector.SteadyIn] for the current epoch. It returns false if it cannot read that.
func (e *Elector) Steady(ctx context.Context) bool {
	limited, cancel := context.WithTimeout(ctx, e.LeaseTime/2)
	defer cancel()
	epoch, err := Epoch(limited, e.Store)
	if err != nil && ctx.Err() == nil {
		e.Log.Warn("cannot read the epoch, so no run is recorded as crashed yet", "err", err)
	}
	return err == nil && e.SteadyIn(epoch)
}

// SteadyIn is [liveness.Observer.Steady] for this replica's renewals.
func (e *Elector) SteadyIn(epoch string) bool { return e.renewals.Steady(epoch) }

// startRenewing renews in the background until Stop. That outlasts Run, because
// a replica is live until its last request has ended.
func (e *Elector) startRenewing() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.stop != nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	var loop sync.WaitGroup
	loop.Go(func() { e.keepRenewing(ctx) })
	e.stop = func() { cancel(); loop.Wait() }
}

// Stop ends the renewals without removing the replica's entry.
func (e *Elector) Stop() {
	e.mu.Lock()
	stop := e.stop
	e.stop = nil
	e.mu.Unlock()
	if stop != nil {
		stop()
	}
}

func (e *Elector) keepRenewing(ctx context.Context) {
	for failing := false; ; {
		pause := e.LeaseTime / 4
		if failing {
			pause = e.LeaseTime / 10
		}
		select {
		case <-ctx.Done():
			return
		case <-e.wake:
		case <-time.After(pause):
		}
		err := e.renewOnce(ctx)
		switch {
		case ctx.Err() != nil || errors.Is(err, store.ErrClosed):
			return
		case err != nil && !failing:
			e.Log.Warn("cannot renew this replica's registration; retrying", "err", err)
		case err == nil && failing:
			e.Log.Info("this replica is registered again")
		}
		failing = err != nil
	}
}

// resign releases the lease, so that another replica need not wait for it to expire.
func (e *Elector) resign(ctx context.Context) {
	e.mu.Lock()
	defer e.mu.Unlock()
	t := e.term
	e.candidate, e.term = false, nil
	if t == nil {
		return
	}
	select {
	case <-e.elected: // it was elected as ctx ended
	default:
	}
	t.expiry.Stop()
	t.end()
	e.releaseOrWarn(ctx)
}

func (e *Elector) releaseOrWarn(ctx context.Context) {
	err := e.Update(context.WithoutCancel(ctx), e.releaseLease)
	if err != nil {
		e.Log.Warn("cannot release the leader's lease; another replica can take over when it expires", "err", err)
	}
}

// IfLeaderless takes the lease for one call of fn. It does nothing if there is a leader.
func (e *Elector) IfLeaderless(ctx context.Context, fn func(context.Context) error) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.term != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, e.LeaseTime*9/10)
	defer cancel()
	var n int64
	if err := e.Update(ctx, func(tx store.Tx) (err error) { n, err = e.holdLease(tx, 0); return err }); err != nil || n == 0 {
		return err
	}
	defer e.releaseOrWarn(ctx)
	return fn(store.WithTerm(ctx, n))
}

// CheckTerm returns store.ErrNotLeader if the term in ctx is over. Call it before an effect
// outside the store, which no transaction fences.
func CheckTerm(ctx context.Context, st store.Store) error {
	if store.Term(ctx) == 0 {
		return nil
	}
	if err := st.Update(ctx, func(store.Tx) error { return nil }); err != nil {
		return fmt.Errorf("confirm the leader's lease: %w", err)
	}
	return nil
}

// Epoch returns the epoch of a shared store, or "" for any other. Only a shared store can
// lose commits while this process runs, and it then has a new epoch.
func Epoch(ctx context.Context, st store.Store) (string, error) {
	if !st.IsShared() {
		return "", nil
	}
	in, err := store.View(ctx, st, store.Reader.Info)
	return in.Epoch, err
}
