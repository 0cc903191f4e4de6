package storage

import (
	"bytes"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/testdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// upgradedRows returns the rows that the store has after an ordinary upgrade, which it
// does on a copy.
func (r *fixtureRelay) upgradedRows() map[string][]string {
	r.t.Helper()
	other := *r
	other.s.StoreDir = r.t.TempDir()
	testkit.NoError(r.t, copyFile(r.path(sqlite.FileName), other.path(sqlite.FileName)))
	other.editFile(func(store.Tx) error { return nil })
	return testdb.Rows(r.t, other.path(sqlite.FileName))
}

//test:slow
func TestReleaseFixtureSurvivesMigrations(t *testing.T) {
	r := newFixtureRelay(t)
	want, original := r.upgradedRows(), r.files()[sqlite.FileName]

	result := r.migrate(ToPostgres)
	if result.Rows["items"] != 17 || result.Rows["quarantine"] != 2 || result.Rows["enrolments"] != 9 || result.KeepsEpoch {
		t.Errorf("got %+v; want the fixture's rows and its old heartbeat", result)
	}
	if r.files()[migratedFile] != original {
		t.Error("the source was changed")
	}
	r.wantError(r.startSQLite(), cmdutil.CodeRefused, "was migrated to PostgreSQL")
	r.wantError(r.tryMigrate(MigrateOptions{To: ToPostgres}), cmdutil.CodeRefused, "already migrated")

	r.migrate(ToSQLite)
	testdb.WantRows(t, r.path(sqlite.FileName), want)
	_, err := r.start(t.TempDir())
	r.wantError(err, cmdutil.CodeRefused, "was migrated to SQLite")

	r.migrate(ToPostgres)
	r.migrate(ToSQLite)
	testdb.WantRows(t, r.path(sqlite.FileName), want)
	if kept, err := filepath.Glob(r.path("rollback/migrated-*.db")); len(kept) != 2 {
		t.Errorf("got sources %v, %v; want both kept", kept, err)
	}
}

//test:slow
func TestMigrateDryRunChangesNothing(t *testing.T) {
	r := newFixtureRelay(t)
	for _, to := range []string{ToPostgres, ToSQLite} {
		before := r.files()
		result, err := Migrate(t.Context(), silent, r.s, MigrateOptions{To: to, DryRun: true})
		if err != nil || result.Rows["items"] != 17 {
			t.Errorf("to %s: got %+v, %v", to, result, err)
		}
		if !maps.Equal(r.files(), before) || r.hasDatabase() != (to == ToSQLite) {
			t.Errorf("a dry run to %s changed the folder or the database", to)
		}
		r.migrate(to)
	}
}

//test:slow
func TestMigrateResumesAfterAnyStep(t *testing.T) {
	for _, step := range []string{"copied", "renamed", "lost commit"} {
		t.Run(step, func(t *testing.T) {
			r := newFixtureRelay(t)
			want, stopped := r.upgradedRows(), errors.New("stopped")
			network := postgrestest.Shared(t).Forward(t)
			r.s.DatabaseURL = network.Via(r.s.DatabaseURL)
			for _, to := range []string{ToPostgres, ToSQLite} {
				err := r.tryMigrate(MigrateOptions{To: to, Step: func(name string) error {
					if name == step {
						return stopped
					} else if name == "renamed" {
						network.LoseResponse("COMMIT")
					}
					return nil
				}})
				if !errors.Is(err, stopped) && !errors.Is(err, store.ErrUnknownOutcome) {
					t.Fatalf("to %s: got %v", to, err)
				}
				if r.hasDatabase() && r.startSQLite() == nil {
					t.Errorf("to %s: both sides can be served", to)
				}
				if step != "copied" {
					r.wantError(r.startSQLite(), cmdutil.CodeRefused, "migrate --to")
				}
				if result := r.migrate(to); result.Resumed != (step == "lost commit") {
					t.Errorf("to %s: got %+v", to, result)
				}
			}
			testdb.WantRows(t, r.path(sqlite.FileName), want)
		})
	}
}

//test:slow
func TestNoEmptyStoreAfterAnInterruptedMigration(t *testing.T) {
	r, refusal := newFixtureRelay(t), errors.New("refused")
	refuse := MigrateOptions{To: ToPostgres, Step: func(string) error { return refusal }}
	r.wantError(r.tryMigrate(refuse), 1, "refused")
	if create, err := r.start(t.TempDir()); !create || err != nil {
		t.Fatalf("after a refusal: got %v, %v; want a new store", create, err)
	}
	r.wantError(r.tryMigrate(MigrateOptions{To: ToPostgres, Step: func(string) error {
		r.execSQL("SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = current_database() AND application_name LIKE '%relay copy%'")
		return nil
	}}), 1, "rolled back")
	r.wantError(r.tryMigrate(refuse), 1, "refused")
	_, err := r.start(t.TempDir())
	r.wantError(err, cmdutil.CodeRefused, "has not finished")

	r.migrate(ToPostgres)
	r.execSQL("DROP SCHEMA agentmbx_relay CASCADE")
	if create, err := r.start(t.TempDir()); !create || err != nil {
		t.Errorf("after a finished run and a drop: got %v, %v; want a new store", create, err)
	}
}

//test:slow
func TestMigrateReadsTheWALAndRenewsARecentHeartbeat(t *testing.T) {
	r := newFixtureRelay(t)
	recent := func(tx store.Tx) error { return tx.SetHeartbeat(time.Now().Add(-5 * time.Minute)) }
	// A copy of an open store is what a crash leaves.
	st, err := testdb.Open(t.Context(), sqlite.Options{Dir: r.s.StoreDir})
	testkit.NoError(r.t, err)
	testkit.NoError(r.t, st.Update(t.Context(), recent))
	crashed := filepath.Join(t.TempDir(), "crashed")
	testkit.NoError(r.t, errors.Join(os.CopyFS(crashed, os.DirFS(r.s.StoreDir)), st.Close()))
	r.s.StoreDir = crashed

	before := r.files()
	if result, err := Migrate(t.Context(), silent, r.s, MigrateOptions{To: ToPostgres, DryRun: true}); err != nil || !result.KeepsEpoch || before["relay.db-wal"] != r.files()["relay.db-wal"] {
		t.Errorf("dry run: got %+v, %v; want the heartbeat from an unchanged WAL", result, err)
	}
	began := time.Now().Truncate(time.Millisecond)
	if result := r.migrate(ToPostgres); !result.KeepsEpoch || r.info().Heartbeat.Before(began) {
		t.Errorf("to PostgreSQL: got %+v and heartbeat %v", result, r.info().Heartbeat)
	}
	r.editDatabase(recent)
	result := r.migrate(ToSQLite)
	if in, err := sqlite.InfoAtRest(crashed); err != nil || !result.KeepsEpoch || in.Heartbeat.Before(began) || in.Epoch != result.Epoch {
		t.Errorf("to SQLite: got %+v and %+v, %v", result, in, err)
	}
}

//test:slow
func TestMigrateRefusals(t *testing.T) {
	r := newFixtureRelay(t)
	other, err := wire.GenerateKey()
	testkit.NoError(r.t, err)
	refused := func(to string, code int, text string) {
		t.Helper()
		before, had := r.files(), r.hasDatabase()
		r.wantError(r.tryMigrate(MigrateOptions{To: to}), code, text)
		if !maps.Equal(r.files(), before) || r.hasDatabase() != had {
			t.Errorf("the refusal %q changed something", text)
		}
	}
	wrongKey := func(to string) {
		t.Helper()
		r.s.Key = other.Seed()
		refused(to, cmdutil.CodeRefused, "another relay key")
		r.s.Key = ""
	}
	wrongKey(ToPostgres)
	refused(ToSQLite, cmdutil.CodeRefused, "already has an SQLite store")
	_, err = r.start(r.s.StoreDir)
	r.wantError(err, cmdutil.CodeRefused, "migrate --to postgres")

	lock, err := sqlite.AcquireLock(t.Context(), r.s.StoreDir, 0, nil)
	testkit.NoError(r.t, err)
	refused(ToPostgres, cmdutil.CodeRefused, "RELAY_RUNNING")
	testkit.NoError(r.t, lock.Release())

	good := []byte(r.files()[sqlite.FileName])
	for _, damaged := range [][]byte{good[:len(good)/2], bytes.ReplaceAll(good, []byte(`"subject"`), []byte(`"Subject"`))} {
		testkit.NoError(r.t, os.WriteFile(r.path(sqlite.FileName), damaged, 0o600))
		refused(ToPostgres, cmdutil.CodeUnhealthy, "is damaged")
	}
	testkit.NoError(r.t, os.WriteFile(r.path(sqlite.FileName), good, 0o600))
	r.migrate(ToPostgres)

	testkit.NoError(r.t, os.WriteFile(r.path(sqlite.FileName), good, 0o600))
	refused(ToPostgres, cmdutil.CodeRefused, "already has a store")
	testkit.NoError(r.t, os.Remove(r.path(sqlite.FileName)))
	wrongKey(ToSQLite)
	r.setReplica(time.Hour)
	refused(ToSQLite, cmdutil.CodeRefused, "RELAY_RUNNING")
	r.setReplica(-time.Hour)
	r.execSQL("UPDATE agentmbx_relay.items SET wire = set_byte(wire, 0, 0)")
	refused(ToSQLite, cmdutil.CodeUnhealthy, "is damaged")
	r.execSQL("UPDATE agentmbx_relay.items SET wire_hash = ''")
	refused(ToSQLite, cmdutil.CodeUnhealthy, "is damaged")
	r.execSQL("UPDATE agentmbx_relay.writer SET server = 'another'")
	refused(ToSQLite, cmdutil.CodeRefused, "failed over")

	_, err = Import(t.Context(), silent, r.s, ImportOptions{})
	r.wantError(err, cmdutil.CodeRefused, "migrate --to postgres")
}

// The file of a run that never committed lacks what the relay has stored since.
//
//test:slow
func TestMigrateDoesNotResumeWithAnOutdatedFile(t *testing.T) {
	r := newFixtureRelay(t)
	r.migrate(ToPostgres)
	stopped := errors.New("stopped")
	if err := r.tryMigrate(MigrateOptions{To: ToSQLite, Step: func(name string) error {
		if name == "renamed" {
			return stopped
		}
		return nil
	}}); !errors.Is(err, stopped) {
		t.Fatalf("got %v", err)
	}
	other := *r
	other.s.StoreDir, other.s.Key = t.TempDir(), r.key.Seed()
	other.migrate(ToSQLite)

	r.wantError(r.tryMigrate(MigrateOptions{To: ToSQLite}), cmdutil.CodeRefused, "into another folder")
	if r.startSQLite() == nil {
		t.Error("two folders can be served with one epoch")
	}
}

// A write that waited for the migration must not succeed in the schema that was set aside.
func TestWriteDuringMigrateFails(t *testing.T) {
	r := newFixtureRelay(t)
	r.migrate(ToPostgres)
	st, err := Locate(r.s).OpenExisting(t.Context())
	testkit.NoError(r.t, err)
	defer st.Close()
	write := func() error {
		return st.Update(t.Context(), func(tx store.Tx) error { return tx.SetHeartbeat(time.Now()) })
	}
	testkit.NoError(r.t, write()) // prepares the statements
	c, result := r.connect(), make(chan error, 1)
	testkit.NoError(r.t, r.tryMigrate(MigrateOptions{To: ToSQLite, Step: func(name string) (err error) {
		if name != "renamed" {
			return nil
		}
		go func() { result <- outlastLock(write) }()
		for waiting := false; !waiting && err == nil && len(result) == 0; {
			err = c.QueryRow(t.Context(), "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock')").Scan(&waiting)
		}
		return err
	}}))
	if err := <-result; !errors.Is(err, store.ErrGone) {
		t.Errorf("got %v; want %v", err, store.ErrGone)
	}
}
