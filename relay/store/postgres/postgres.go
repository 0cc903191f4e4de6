package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/semaphore"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/postgres/internal/timeouts"
	"github.com/agentmbx/agentmbx/relay/store/postgres/internal/trips"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Options configures [Open]. Only URL is required.
type Options struct {
	// URL names the database. Its parameter pool_max_conns sets the number of concurrent
	// reads, 8 by default. A replica opens at most four more connections than that,
	// apart from brief ones to check a connection that has gone silent.
	URL string
	// DirectURL names the same database without a pooler. It is used only for LISTEN.
	DirectURL string
	// CurrentURLs, if set, returns the latest values of URL and DirectURL. Each new connection
	// takes its user and password from them, unless they name another server or database.
	CurrentURLs func() (url, directURL string)
	// Key is the relay's public key. A store with another key is refused. The zero key
	// opens any existing store.
	Key wire.PublicKey
	// Create makes a store for Key if the database has none.
	Create bool

	// Migrating is called before an older schema is upgraded.
	Migrating func(from, to int)
	// UpgradeLog reports which backup to roll back to after an upgrade. If nil, standard
	// error is used.
	UpgradeLog *slog.Logger
	// Committed is called after each group of calls, before they return. It must not block.
	Committed func(sqlite.Commit)

	Log *slog.Logger
	Now func() time.Time
	// SeqNow returns the lowest new sequence number; nil means Now in milliseconds.
	SeqNow func() int64
}

// Store is the PostgreSQL backend. It is safe for concurrent use.
type Store struct {
	key       wire.PublicKey
	id        atomic.Int64 // marks the wake-ups that this process reports itself
	log       *slog.Logger
	committed func(sqlite.Commit)

	pool        *pool
	scans       *semaphore.Weighted // see maxScans
	readers     *sqlitefile.Pool[*viewer]
	readerCount int
	calls       chan *call
	retry       chan struct{} // asks the writer for an empty transaction
	watcher     *watcher
	listener    *listener

	// These differ from the defaults only in tests; see package timeouts.
	writerSettings string
	pollTimeout    time.Duration

	trips *atomic.Int64 // nil except in tests; see package trips

	member       atomic.Pointer[store.Member]
	recurring    sync.Map // the last tables.QueryLog of each store.Recurring name
	versions     *tables.HostVersion
	lockMeter    lockMeter
	changes      atomic.Uint64
	seenStamp    atomic.Int64 // the last writer.stamp that was read or written
	stableValues atomic.Value // of stableColumns, at the last read
	seenCommits  atomic.Int64 // the highest writer.commits that was read or written
	writeProblem atomic.Pointer[error]
	fullAt       atomic.Pointer[time.Time] // when the server's disk was last full

	closing    context.Context
	stop       context.CancelFunc
	closed     atomic.Bool
	background sync.WaitGroup
}

const (
	// extraConns is what the pool has besides the readers' connections: one each for the
	// writer, the watcher and a backup.
	extraConns = 3
	// maxScans limits concurrent reads of the whole store, so that even the smallest pool
	// has connections left for requests.
	maxScans = 2
)

// Open opens the store in a database, and creates or upgrades its schema. Concurrent calls
// do that once. Its errors match store.ErrNoStore, store.ErrOtherKey,
// store.ErrNewerSchema, [ErrRejected] or store.ErrUnavailable.
func Open(ctx context.Context, o Options) (*Store, error) {
	config, readers, err := parseURL(o.URL)
	if err != nil {
		return nil, err
	}
	direct, _, err := parseURL(cmp.Or(o.DirectURL, o.URL))
	if err != nil {
		return nil, fmt.Errorf("the direct URL: %w", err)
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.SeqNow == nil {
		o.SeqNow = func() int64 { return o.Now().UnixMilli() }
	}
	if err := withConn(ctx, o.URL, func(c *pgx.Conn) error { return prepareStore(ctx, c, o) }); err != nil {
		return nil, err
	}
	if o.CurrentURLs == nil {
		o.CurrentURLs = func() (string, string) { return o.URL, o.DirectURL }
	}
	currentURL := func() string { url, _ := o.CurrentURLs(); return url }
	currentDirectURL := func() string { _, url := o.CurrentURLs(); return url }
	s := &Store{
		key: o.Key, log: o.Log, committed: o.Committed, scans: semaphore.NewWeighted(maxScans),
		readers: sqlitefile.NewPool[*viewer](readers), readerCount: readers, calls: make(chan *call), retry: make(chan struct{}, 1),
		writerSettings: writerSettings, pollTimeout: pollTimeout, trips: trips.From(ctx),
		versions: new(tables.HostVersion), lockMeter: lockMeter{now: o.Now},
	}
	silence := maxSilence
	if limit, ok := timeouts.From(ctx); ok {
		s.writerSettings, s.pollTimeout, silence = writerSettingsWith(limit), limit, limit
	}
	s.id.Store(rand.Int64())
	s.closing, s.stop = context.WithCancel(context.Background())
	s.pool = newPool(&endpoint{currentURL: currentURL, config: config, log: o.Log}, readers+extraConns, silence, o.Log)
	s.watcher = newWatcher(s)
	listenAt := s.pool.endpoint
	if o.DirectURL != "" && o.DirectURL != o.URL {
		listenAt = &endpoint{currentURL: currentDirectURL, config: direct, log: o.Log}
	}
	s.listener = newListener(s.watcher, listenAt, o.DirectURL != "")
	for range readers {
		s.readers.Put(newViewer(s))
	}
	s.background.Go(newWriter(s, o.SeqNow).run)
	return s, nil
}

func (s *Store) newSession() *session {
	return &session{pool: s.pool, timeout: roundTripTimeout, base: context.Background(), rewritten: map[string]string{}, trips: s.trips}
}

// Join implements [store.Replication].
func (s *Store) Join(m store.Member) {
	if s.member.Swap(&m) == nil {
		s.background.Go(s.watcher.run)
		s.background.Go(s.listener.run)
	}
}

// Problem implements [store.Replication].
func (s *Store) Problem() error {
	if p := cmp.Or(s.watcher.problem.Load(), s.writeProblem.Load()); p != nil {
		return *p
	}
	return nil
}

// CheckLogin opens a new connection, and returns [ErrRejected] if the server no longer accepts
// the store's credentials. Open connections keep working after such a change. It ignores other
// failures, such as a server without a free connection.
func (s *Store) CheckLogin(ctx context.Context) error {
	if err := s.pool.tryLogin(ctx); errors.Is(err, ErrRejected) {
		return err
	}
	return nil
}

// checkAvailable fails a call at once if the store is closed, or if it would only time out.
func (s *Store) checkAvailable(ctx context.Context) error {
	if s.closed.Load() {
		return store.ErrClosed
	}
	if p := s.watcher.problem.Load(); p != nil && errors.Is(*p, errNoResponse) {
		return *p
	}
	return ctx.Err()
}

// Maintain does nothing: the server vacuums and checkpoints by itself.
func (s *Store) Maintain(context.Context) error { return nil }

// Close waits for the calls in progress and closes the connections.
func (s *Store) Close() error {
	if s.closed.Swap(true) {
		return store.ErrClosed
	}
	s.stop()
	s.background.Wait()
	for range s.readerCount {
		<-s.readers.Ready()
		s.readers.Take()
	}
	s.pool.close()
	return nil
}
