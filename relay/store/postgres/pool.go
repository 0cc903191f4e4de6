package postgres

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

const (
	// keptConns is how many connections stay open while idle. It covers the background
	// work of a replica, so that an idle one does not keep reconnecting.
	keptConns = 3
	// idleConn is how long any further connection stays open without being used.
	idleConn = 30 * time.Second
	// growDelay is how long a few callers wait for a kept connection before another is opened. Periodic
	// tasks coincide, and each new connection costs a TLS handshake.
	growDelay = 100 * time.Millisecond
	// poolTick is how often the pool closes idle connections, retries a refused one and checks silent ones.
	poolTick = time.Second
)

// pool lends connections for one transaction each. A caller that finds none idle gets the
// first that is returned or opened. So, unlike with pgxpool, a refused or stalled attempt
// to connect fails no caller while another connection is open.
type pool struct {
	endpoint   *endpoint
	limit      int
	log        *slog.Logger
	silence    *silenceMonitor
	closing    context.Context
	stop       context.CancelFunc
	background sync.WaitGroup

	mu         sync.Mutex
	idle       []*conn     // the most recently used is last
	waiting    []chan loan // the oldest is first
	open       int         // idle or lent
	dials      []*dial     // in progress; the newest is last
	generation int         // see reset
	dialErr    error       // of the last attempt
	warnedAt   time.Time
}

// dial is an attempt to open a connection.
type dial struct {
	began  time.Time
	cancel context.CancelFunc
}

// loan is the result of waiting for a connection.
type loan struct {
	conn *conn
	err  error
}

func newPool(e *endpoint, limit int, maxSilence time.Duration, log *slog.Logger) *pool {
	p := &pool{endpoint: e, limit: limit, log: log}
	p.silence = &silenceMonitor{pool: p, maxSilence: maxSilence, trips: map[int64]*watchedTrip{}}
	p.closing, p.stop = context.WithCancel(context.Background())
	p.background.Go(p.run)
	return p
}

// close closes the idle connections, and the others on their return.
func (p *pool) close() {
	p.stop()
	p.reset()
	p.background.Wait()
}

// acquire borrows a connection. Its errors are those of package store.
func (p *pool) acquire(ctx context.Context) (*conn, error) {
	p.mu.Lock()
	if last := len(p.idle) - 1; last >= 0 {
		defer p.mu.Unlock()
		c := p.idle[last]
		p.idle = slices.Delete(p.idle, last, last+1)
		return c, nil
	}
	result := make(chan loan, 1)
	p.waiting = append(p.waiting, result)
	if p.open != keptConns || len(p.waiting) > keptConns {
		p.grow()
	} else {
		defer time.AfterFunc(growDelay, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.grow()
		}).Stop()
	}
	p.mu.Unlock()
	select {
	case l := <-result:
		return l.conn, l.err
	case <-ctx.Done():
	case <-p.closing.Done():
	case <-time.After(roundTripTimeout):
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.Index(p.waiting, result)
	if i < 0 {
		l := <-result
		return l.conn, l.err
	}
	p.waiting = slices.Delete(p.waiting, i, i+1)
	if p.closing.Err() != nil {
		return nil, store.ErrClosed
	}
	return nil, tables.Tag(cmp.Or(p.dialErr, errNoResponse), errNoResponse)
}

// release takes back a connection, and closes it unless it is ready for a new transaction.
func (p *pool) release(c *conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c.fresh, c.releasedAt = false, time.Now()
	p.offer(c)
}

// reset replaces all connections, because they may lead to the wrong server. Lent ones are
// closed on their return.
func (p *pool) reset() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.generation++
	old := p.idle
	p.idle = nil
	for _, c := range old {
		p.discard(c)
	}
}

// offer gives c to the oldest waiting caller, or makes it idle. The caller holds p.mu.
func (p *pool) offer(c *conn) {
	switch {
	case !c.reusable() || c.generation != p.generation || p.closing.Err() != nil:
		p.discard(c)
	case len(p.waiting) > 0:
		p.waiting[0] <- loan{conn: c}
		p.waiting = p.waiting[1:]
	default:
		c.fresh = false
		p.idle = append(p.idle, c)
	}
}

// discard closes c. The caller holds p.mu, which is released meanwhile.
func (p *pool) discard(c *conn) {
	p.mu.Unlock()
	closeConn(c.PgConn())
	p.mu.Lock()
	p.open--
	p.grow()
}

// grow opens a connection for each waiting caller. After a failure it leaves that to
// maintain, unless there is no connection to wait for. The caller holds p.mu.
func (p *pool) grow() {
	for len(p.dials) < len(p.waiting) && p.canDial() {
		if p.dialErr != nil && p.open+len(p.dials) != 0 {
			return
		}
		p.startDial()
	}
}

func (p *pool) canDial() bool { return p.open+len(p.dials) < p.limit && p.closing.Err() == nil }

// startDial opens a connection in the background. The caller holds p.mu.
func (p *pool) startDial() {
	ctx, cancel := context.WithCancel(p.closing)
	attempt := &dial{time.Now(), cancel}
	p.dials = append(p.dials, attempt)
	generation := p.generation
	p.background.Go(func() {
		defer cancel()
		c, err := openConn(ctx, p.endpoint)
		p.mu.Lock()
		defer p.mu.Unlock()
		p.dials = slices.DeleteFunc(p.dials, func(d *dial) bool { return d == attempt })
		if err != nil && ctx.Err() != nil { // see replaceStalledDial
			if len(p.waiting) > 0 && p.canDial() {
				p.startDial()
			}
			return
		}
		switch p.dialErr = translateError(err); {
		case err == nil:
			p.open++
			c.generation, c.releasedAt = generation, time.Now()
			p.offer(c)
			p.grow()
		case p.open+len(p.dials) == 0 && p.closing.Err() == nil:
			for _, result := range p.waiting {
				result <- loan{err: p.dialErr}
			}
			p.waiting = nil
		}
	})
}

// run maintains the pool until it is closed.
func (p *pool) run() {
	for tick := time.Tick(poolTick); ; {
		select {
		case now := <-tick:
			p.maintain(now)
			p.checkSilent()
		case <-p.closing.Done():
			return
		}
	}
}

// checkSilent starts a check of any silent connections. It does not wait for an earlier
// check, which may have begun while the network was down.
func (p *pool) checkSilent() {
	silent := p.silence.findSilent()
	if len(silent) == 0 {
		return
	}
	p.background.Go(func() {
		if err := p.silence.check(p.closing, silent); err != nil { // an outage is reported by the calls that it fails
			p.log.Debug("cannot check a silent database connection", "err", err)
		}
	})
}

// replaceStalledDial cancels the newest attempt to connect if it has stalled, and another then takes
// its place. Attempts from an outage would otherwise fill the pool until they time out. The
// older ones continue, because the server may only be slow. The caller holds p.mu.
func (p *pool) replaceStalledDial(now time.Time) {
	if len(p.dials) < 2 {
		return
	}
	if newest := p.dials[len(p.dials)-1]; now.Sub(newest.began) >= maxSilence {
		newest.cancel()
	}
}

// maintain closes idle connections, and lets the pool try to grow again.
func (p *pool) maintain(now time.Time) {
	p.mu.Lock()
	open, err := p.open, p.dialErr
	warn := err != nil && open > 0 && now.Sub(p.warnedAt) > time.Hour
	if warn {
		p.warnedAt = now
	}
	maxIdle := idleConn
	if err != nil && !errors.Is(err, ErrRejected) { // other clients may be short of connections too
		maxIdle = poolTick
	}
	for p.open > keptConns && len(p.idle) > 0 && now.Sub(p.idle[0].releasedAt) > maxIdle {
		c := p.idle[0]
		p.idle = slices.Delete(p.idle, 0, 1)
		p.discard(c)
	}
	if len(p.waiting) > 0 && !p.canDial() {
		p.replaceStalledDial(now)
	}
	if len(p.waiting) > 0 && p.canDial() {
		p.startDial()
	} else if p.open <= keptConns {
		p.dialErr = nil
	}
	p.mu.Unlock()
	if warn {
		p.log.Warn("cannot open another database connection; requests share the open ones", "open", open, "err", err)
	}
}

// tryLogin opens and closes a connection, unless that would exceed the pool's limit.
func (p *pool) tryLogin(ctx context.Context) error {
	p.mu.Lock()
	if !p.canDial() {
		p.mu.Unlock()
		return nil
	}
	p.limit--
	p.mu.Unlock()
	c, err := p.endpoint.connect(ctx)
	if err == nil {
		closeConn(c.PgConn())
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.limit++
	p.grow()
	return translateError(err)
}
