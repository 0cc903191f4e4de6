package postgres

import (
	"context"
	"database/sql/driver"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	channel  = "agentmbx_relay"
	ringSize = 1024 // commits

	pollWhileListening = 500 * time.Millisecond
	pollWithoutListen  = 100 * time.Millisecond
	pollAfterError     = 250 * time.Millisecond
	pollTimeout        = 5 * time.Second
	listenPing         = 30 * time.Second
)

// sendWakeups queues the statements that report a commit's wake-ups to other processes.
func (s *Store) sendWakeups(c *session, commit int64, t *tx) {
	if !t.wokeAll && len(t.woken) == 0 {
		return
	}
	var hosts []byte
	if !t.wokeAll {
		for key := range t.woken {
			hosts = append(hosts, key[:]...)
		}
	}
	c.add(`INSERT INTO wakeups VALUES (?, ?, ?, ?) ON CONFLICT (slot) DO UPDATE SET n = excluded.n, stamp = excluded.stamp, hosts = excluded.hosts`,
		[]driver.Value{commit % ringSize, commit, s.id.Load(), hosts}, nil)
	c.add("SELECT pg_notify('"+channel+"', ?)", []driver.Value{s.id.Load()}, nil)
}

// watcher reads the state and the wake-ups for a replica. Everything that asks for a read
// while one is in progress shares the next.
type watcher struct {
	store     *Store
	session   *session
	asked     chan struct{}
	listening atomic.Bool
	problem   atomic.Pointer[error]
	through   int64 // the last commit whose wake-ups were reported; 0 at first

	mu   sync.Mutex
	next *poll
}

// poll is one read of the state.
type poll struct {
	done       chan struct{}
	hostsStamp int64
	ok         bool
}

func newWatcher(s *Store) *watcher {
	w := &watcher{store: s, session: s.newSession(readerSettings), asked: make(chan struct{}, 1), next: &poll{done: make(chan struct{})}}
	w.session.base, w.session.timeout = s.closing, pollTimeout
	return w
}

func (w *watcher) start() {
	w.store.background.Go(w.run)
	w.store.background.Go(w.listen)
}

// ask returns a poll that has not started yet.
func (w *watcher) ask() *poll {
	w.mu.Lock()
	defer w.mu.Unlock()
	select {
	case w.asked <- struct{}{}:
	default:
	}
	return w.next
}

var _ store.HostVersioner = (*Store)(nil)

// HostVersion implements [store.HostVersioner]. It reads the database, so that a change on
// any replica applies to the next request. Concurrent calls share a round trip.
func (s *Store) HostVersion() (version uint64, stable bool) {
	if s.member.Load() == nil || s.watcher.problem.Load() != nil {
		return 0, false
	}
	p := s.watcher.ask()
	select {
	case <-p.done:
		return uint64(p.hostsStamp), p.ok
	case <-s.closing.Done():
		return 0, false
	}
}

func (w *watcher) run() {
	defer w.session.close()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-w.asked:
		case <-w.store.closing.Done():
			return
		}
		w.mu.Lock()
		p := w.next
		w.next = &poll{done: make(chan struct{})}
		select {
		case <-w.asked: // this poll serves it
		default:
		}
		w.mu.Unlock()
		st, err := w.read()
		p.hostsStamp, p.ok = st.hostsStamp, err == nil
		if err == nil && st.readOnly {
			err = errReadOnly
			w.session.close() // a session keeps the defaults that it started with
		}
		w.note(err)
		close(p.done)
		switch {
		case err != nil:
			timer.Reset(pollAfterError)
		case w.listening.Load():
			timer.Reset(pollWhileListening)
		default:
			timer.Reset(pollWithoutListen)
		}
	}
}

// read reports the wake-ups since the last read. A later commit overwrites a slot only
// after ringSize others, so reading at most half of the ring misses nothing.
func (w *watcher) read() (st state, err error) {
	id := w.store.id.Load()
	w.session.begin("")
	w.store.readState(w.session, &st, func() error { return w.store.refuseRewound(st) })
	results, err := w.session.Query(tables.Statement{
		Query: `SELECT n, hosts FROM generate_series(CAST(?1 AS bigint) + 1, least((SELECT commits FROM writer WHERE one), ?1 + ?2 / 2)) g
			JOIN wakeups ON slot = g % ?2 AND n = g WHERE stamp <> ?3`,
		Args: []driver.Value{w.through, int64(ringSize), id},
	})
	if err != nil {
		return st, err
	}
	all := st.commits-w.through > ringSize/2 || st.commits < w.through || id != w.store.id.Load()
	var hosts []wire.PublicKey
	for _, r := range results[0] {
		if r.Int(0) <= st.commits {
			all, hosts = all || r[1] == nil, append(hosts, tables.UnpackKeys(r.Bytes(1))...)
		}
	}
	w.through = st.commits
	if wake := w.store.member.Load().Wake; all {
		wake(nil)
	} else if len(hosts) > 0 {
		wake(hosts)
	}
	return st, nil
}

// note records the result of a read, and logs changes.
func (w *watcher) note(err error) {
	if w.store.closing.Err() != nil {
		return
	}
	if err == nil {
		if w.problem.Swap(nil) != nil {
			w.store.log.Info("the database is available again")
		}
		if w.store.writeProblem.Load() != nil {
			w.store.retryWrite()
		}
	} else if was := w.problem.Swap(&err); was == nil || (*was).Error() != err.Error() {
		w.store.log.Error("requests fail until the database can be used", "err", err)
	}
}

var errPooled = errors.New("the connection goes through a pooler: set MBX_RELAY_DATABASE_DIRECT_URL to the server's own address")

// listen asks for a read whenever another process notifies the channel.
func (w *watcher) listen() {
	warned := false
	for ctx := w.store.closing; ; {
		err := w.receive(ctx)
		if ctx.Err() != nil {
			return
		}
		if w.listening.Swap(false) {
			warned = false
		} else if !warned && w.problem.Load() == nil {
			warned = true
			w.store.log.Warn("cannot LISTEN; polling for other replicas' mail instead", "every", pollWithoutListen.String(), "err", err)
		}
		if w.ask(); errors.Is(err, errPooled) {
			return
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return
		}
	}
}

// receive listens until the connection fails.
func (w *watcher) receive(ctx context.Context) error {
	config := w.store.direct.Copy()
	config.OnNotification = func(_ *pgconn.PgConn, n *pgconn.Notification) {
		if n.Payload != strconv.FormatInt(w.store.id.Load(), 10) {
			w.ask()
		}
	}
	pg, err := pgconn.ConnectConfig(ctx, config)
	if err != nil {
		return plain(err)
	}
	defer hangUp(pg)
	within := func(d time.Duration, do func(context.Context) error) error {
		ctx, cancel := context.WithTimeout(ctx, d)
		defer cancel()
		return do(ctx)
	}
	var pooled bool
	if err := within(pollTimeout, func(ctx context.Context) (err error) { pooled, err = isPooled(ctx, pg); return err }); err != nil {
		return plain(err)
	} else if pooled {
		return errPooled
	}
	for { // LISTEN is repeated to detect a dead connection
		if err := within(pollTimeout, func(ctx context.Context) error { return pg.Exec(ctx, "LISTEN "+channel).Close() }); err != nil {
			return plain(err)
		}
		w.listening.Store(true)
		w.ask()
		err := within(listenPing, func(ctx context.Context) (err error) {
			for err == nil {
				err = pg.WaitForNotification(ctx)
			}
			return err
		})
		if ctx.Err() != nil || !pgconn.Timeout(err) {
			return plain(err)
		}
	}
}
