package postgres

//test:package race

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres/internal/timeouts"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var alice, bob = storetest.Key("alice"), storetest.Key("bob")

func testOptions(url string) Options {
	return Options{URL: url, Key: storetest.RelayKey, Create: true, Now: time.Now, SeqNow: func() int64 { return 0 }}
}

// sharedURL returns an empty store's database on the shared server.
func sharedURL(t *testing.T) string { return emptyURL(t, testOptions("")) }

// ownServer starts a server that the test may stop, and returns a database on it.
func ownServer(t *testing.T) (*postgrestest.Server, string) {
	server := postgrestest.Start(t)
	return server, newDatabase(t, server).direct
}

func open(t *testing.T, url string) *Store { return openWith(t, testOptions(url)) }

func openWith(t *testing.T, o Options) *Store {
	t.Helper()
	s, err := openWithLongTimeouts(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

// openWithLongTimeouts is Open for a store that does not take a pause of a few seconds for a
// frozen writer or an outage.
func openWithLongTimeouts(ctx context.Context, o Options) (*Store, error) {
	return Open(timeouts.With(ctx, testkit.Timeout), o)
}

// longWriterSettings let a writer be idle, and wait for the write lock, for a long time.
var longWriterSettings = writerSettingsWith(testkit.Timeout)

// openWithLockWait opens a store whose writer looks for a frozen holder after the usual time.
func openWithLockWait(t *testing.T, url string) *Store {
	t.Helper()
	s := open(t, url)
	s.writerSettings = localSettings(setting("application_name", writerName), idleLimit(testkit.Timeout))
	return s
}

// hasSession reports whether a session on the store's database meets a condition on pg_stat_activity.
func hasSession(t *testing.T, s store.Store, condition string) bool {
	t.Helper()
	return view(t, s, func(r store.Reader) (bool, error) {
		return r.(reader).Conn.Exists("SELECT FROM pg_stat_activity WHERE datname = current_database() AND " + condition)
	})
}

// waitForDials waits until no attempt to connect is in progress. One that began during an
// outage may otherwise end after it, and give its result to the next call.
func waitForDials(t *testing.T, s *Store) {
	t.Helper()
	testkit.WaitUntil(t, "no connection is being opened", func() bool {
		s.pool.mu.Lock()
		defer s.pool.mu.Unlock()
		return len(s.pool.dials) == 0
	})
}

// replica is a joined store that records what it is called with.
type replica struct {
	*Store
	mu       sync.Mutex
	woken    map[wire.PublicKey]int
	wokenAll int
	lines    strings.Builder
}

// Write records the replica's log.
func (r *replica) Write(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lines.Write(b)
}

func (r *replica) logged(text string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Contains(r.lines.String(), text)
}

// join appends to the relay log for each committed call of Rewound.
func join(t *testing.T, url string) *replica { return joinWith(t, testOptions(url)) }

func joinWith(t *testing.T, o Options) *replica {
	t.Helper()
	r := &replica{woken: map[wire.PublicKey]int{}}
	o.Log = slog.New(slog.NewTextHandler(r, nil))
	r.Store = openWith(t, o)
	r.Join(store.Member{
		Rewound: func(tx store.Tx, _ string) error { return tx.AppendLog(time.Now(), "rewound", []byte("{}")) },
		Wake: func(hosts []wire.PublicKey) {
			r.mu.Lock()
			defer r.mu.Unlock()
			if hosts == nil {
				r.wokenAll++
			}
			for _, h := range hosts {
				r.woken[h]++
			}
		},
	})
	r.HostVersion() // waits for a first read
	return r
}

func (r *replica) wakeups(host wire.PublicKey) (ofHost, ofAll int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.woken[host], r.wokenAll
}

func update(t *testing.T, s store.Store, fn func(store.Tx) error) {
	t.Helper()
	if err := s.Update(t.Context(), fn); err != nil {
		t.Fatal(err)
	}
}

func view[T any](t *testing.T, s store.Store, read func(store.Reader) (T, error)) (v T) {
	t.Helper()
	if err := s.View(t.Context(), func(r store.Reader) (err error) { v, err = read(r); return err }); err != nil {
		t.Fatal(err)
	}
	return v
}

// push queues an item from alice to bob.
func push(id string) func(store.Tx) error {
	return func(tx store.Tx) error {
		_, err := tx.Insert(storetest.Mail(bob, alice, id, 100))
		return err
	}
}

func queued(t *testing.T, s store.Store) (ids []string) {
	t.Helper()
	return view(t, s, func(r store.Reader) ([]string, error) {
		err := r.Page(bob, 0, 10_000, func(it store.Item) bool { ids = append(ids, it.ID); return true })
		return ids, err
	})
}

func readInfo(ctx context.Context, s store.Store) error {
	return s.View(ctx, func(r store.Reader) error { _, err := r.Info(); return err })
}
