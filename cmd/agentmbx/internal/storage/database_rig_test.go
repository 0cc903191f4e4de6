package storage

import (
	"errors"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/testdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var silent = cmdutil.Streams{Out: io.Discard, Err: io.Discard}

var silentStart = OpenOptions{Streams: silent, Progress: func(string) {}, Log: slog.New(slog.DiscardHandler)}

// A busy machine can exceed these limits, and no test here is about them.
func init() { lostStoreTimeout, optionalTimeout = testkit.Timeout, testkit.Timeout }

// outlastLock repeats try while it times out waiting for another session's lock in PostgreSQL.
func outlastLock(try func() error) error {
	for deadline := time.Now().Add(testkit.Timeout); ; {
		err := try()
		timedOut := errors.Is(err, store.ErrUnavailable) && strings.Contains(err.Error(), " a lock")
		if !timedOut || time.Now().After(deadline) {
			return err
		}
	}
}

// fixtureRelay is the store of release 74d8a63 in a folder, and an empty database.
type fixtureRelay struct {
	t   *testing.T
	s   config.Settings
	key wire.PrivateKey
}

func newFixtureRelay(t *testing.T) *fixtureRelay {
	t.Parallel()
	root := t.TempDir()
	r := &fixtureRelay{t: t, s: config.Settings{StoreDir: filepath.Join(root, "relay"), BackupDir: filepath.Join(root, "none"), DatabaseURL: pgtest.URL(t)}}
	if out, err := exec.Command("tar", "-xzf", "../../../../.ci/compat/testdata/release-74d8a63/data.tar.gz", "-C", root).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	var err error
	r.key, err = relay.ReadKey(r.path(relay.KeyFile))
	testkit.NoError(r.t, err)
	return r
}

// wantError requires an error with this exit code and text.
func (r *fixtureRelay) wantError(err error, code int, text string) {
	r.t.Helper()
	if err == nil || cmdutil.ExitCode(err) != code || !strings.Contains(err.Error(), text) {
		r.t.Errorf("got %v (exit code %d); want %q (exit code %d)", err, cmdutil.ExitCode(err), text, code)
	}
}

func (r *fixtureRelay) path(name string) string { return filepath.Join(r.s.StoreDir, name) }

func (r *fixtureRelay) backup() string { return r.path("backups/relay-20261225T000140Z-000001.db") }

func (r *fixtureRelay) tryMigrate(o MigrateOptions) error {
	_, err := Migrate(r.t.Context(), silent, r.s, o)
	return err
}

func (r *fixtureRelay) migrate(to string) MigrateResult {
	r.t.Helper()
	result, err := Migrate(r.t.Context(), silent, r.s, MigrateOptions{To: to})
	testkit.NoError(r.t, err)
	return result
}

// start does what a replica in dir does before it opens the store.
func (r *fixtureRelay) start(dir string) (create bool, err error) {
	s := r.s
	s.StoreDir = dir
	return databaseLocation{s}.prepare(r.t.Context(), silentStart, r.key)
}

// startSQLite does what a relay without a database URL does before it opens the store.
func (r *fixtureRelay) startSQLite() error {
	s := config.Settings{StoreDir: r.s.StoreDir}
	s.Platform.Init = true
	_, err := folderLocation{s}.prepare(r.t.Context(), silentStart, nil)
	return err
}

// editFile runs fn on the SQLite store, which it upgrades.
func (r *fixtureRelay) editFile(fn func(store.Tx) error) {
	r.t.Helper()
	st, err := testdb.Open(r.t.Context(), sqlite.Options{Dir: r.s.StoreDir})
	testkit.NoError(r.t, err)
	testkit.NoError(r.t, st.Update(r.t.Context(), fn))
	testkit.NoError(r.t, st.Close())
}

// editDatabase runs fn on the PostgreSQL store.
func (r *fixtureRelay) editDatabase(fn func(store.Tx) error) {
	r.t.Helper()
	testkit.NoError(r.t, databaseLocation{r.s}.withStore(r.t.Context(), func(st *postgres.Store) error { return st.Update(r.t.Context(), fn) }))
}

func (r *fixtureRelay) info() (in store.Info) {
	r.t.Helper()
	r.editDatabase(func(tx store.Tx) (err error) { in, err = tx.Info(); return err })
	return in
}

// setReplica registers a replica whose entry expires after d.
func (r *fixtureRelay) setReplica(d time.Duration) {
	r.t.Helper()
	r.editDatabase(func(tx store.Tx) error {
		return tx.PutEntry(store.Entry{Kind: store.EntryReplica, Key: "a", Value: []byte("{}"), Expires: time.Now().Add(d)})
	})
}

func (r *fixtureRelay) hasDatabase() bool {
	r.t.Helper()
	exists, err := postgres.Exists(r.t.Context(), r.s.DatabaseURL)
	testkit.NoError(r.t, err)
	return exists
}

// connect returns a connection that lasts until the end of the test.
func (r *fixtureRelay) connect() *pgx.Conn {
	r.t.Helper()
	c, err := pgx.Connect(r.t.Context(), r.s.DatabaseURL)
	testkit.NoError(r.t, err)
	r.t.Cleanup(func() { _ = c.Close(r.t.Context()) })
	return c
}

func (r *fixtureRelay) execSQL(query string) {
	r.t.Helper()
	_, err := r.connect().Exec(r.t.Context(), query)
	testkit.NoError(r.t, err)
}

// files returns the contents of the files in the store's folder, except the lock.
func (r *fixtureRelay) files() map[string]string {
	r.t.Helper()
	entries, err := os.ReadDir(r.s.StoreDir)
	testkit.NoError(r.t, err)
	files := map[string]string{}
	for _, e := range entries {
		data, _ := os.ReadFile(r.path(e.Name())) // a folder counts as empty
		files[e.Name()] = string(data)
	}
	delete(files, "relay.lock")
	return files
}
