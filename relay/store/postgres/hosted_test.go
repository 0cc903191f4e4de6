package postgres

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// viaProxy returns a URL of the database behind a proxy like Neon's.
func (d database) viaProxy(t *testing.T) string {
	proxy := postgrestest.Shared(t).Forward(t)
	proxy.ChangeProcessIDs()
	return proxy.Via(d.direct)
}

func TestListenThroughAProxy(t *testing.T) {
	t.Parallel()
	r := join(t, newDatabase(t, postgrestest.Shared(t)).viaProxy(t))
	testkit.WaitUntil(t, "the watcher listens", r.watcher.listening.Load)
	if !view(t, r, func(v store.Reader) (bool, error) {
		return v.(reader).Conn.Exists("SELECT FROM pg_prepared_statements WHERE statement = current_query()")
	}) {
		t.Error("statements are not prepared")
	}
	// Some transaction poolers deliver notifications, but lose prepared statements.
	testkit.WaitUntil(t, "a statement is lost", func() bool {
		c := r.newSession()
		if _, err := c.Exec(tables.Statement{Query: "DEALLOCATE ALL"}); err != nil {
			t.Fatal(err)
		}
		return r.pool.endpoint.changesSessions.Load()
	})
	update(t, r, push("m"))
}

func TestPollsIfNoNotificationArrives(t *testing.T) {
	t.Parallel()
	o, advice := testOptions(sharedURL(t)), "set MBX_RELAY_DATABASE_DIRECT_URL"
	if !*pgbouncer {
		o.DirectURL, advice = sharedURL(t), "names the same database"
	}
	r := joinWith(t, o)
	testkit.WaitUntil(t, "the advice is logged", func() bool { return r.logged(advice) })
	if r.watcher.listening.Load() {
		t.Error("the replica relies on notifications")
	}
	update(t, open(t, o.URL), shared(func(tx store.Tx) error { tx.Wake(bob); return nil }))
	testkit.WaitUntil(t, "bob is woken", func() bool { n, _ := r.wakeups(bob); return n == 1 })
}

func placeOf(t *testing.T, s store.Store) string {
	return view(t, s, func(r store.Reader) (string, error) { return r.(reader).Place() })
}

func TestNeonBranchIsAnotherPlace(t *testing.T) {
	t.Parallel()
	db := newDatabase(t, postgrestest.Shared(t))
	db.asAdmin(t, "ALTER DATABASE {owner} SET neon.timeline_id = 'main'")
	main := placeOf(t, open(t, db.direct))
	db.asAdmin(t, "ALTER DATABASE {owner} SET neon.timeline_id = 'branch'")
	if branch := placeOf(t, open(t, db.direct)); branch == main {
		t.Errorf("both branches are %q", main)
	}
}

//test:slow
func TestWithheldFunctions(t *testing.T) {
	t.Parallel()
	const raise = `ALTER FUNCTION pg_current_wal_lsn RENAME TO hidden;
		CREATE FUNCTION pg_catalog.pg_current_wal_lsn() RETURNS pg_lsn LANGUAGE plpgsql AS 'BEGIN RAISE ''no'' USING errcode = ''%s''; END'`
	for _, tt := range []struct{ function, withhold, loss string }{
		{"pg_current_wal_lsn", fmt.Sprintf(raise, "55000"), "server = '1/'"},
		{"pg_walfile_name", "ALTER FUNCTION pg_walfile_name RENAME TO hidden", "server = '1/00000001'"},
		{"pg_control_system", "REVOKE EXECUTE ON FUNCTION pg_control_system FROM PUBLIC", "server = '/00000009'"},
		{"pg_control_system", "ALTER FUNCTION pg_control_system RENAME TO gone; " + fmt.Sprintf(raise, "0A000"), "commits = 0"},
	} {
		t.Run(tt.function, func(t *testing.T) {
			db := newDatabase(t, postgrestest.Shared(t))
			direct, proxied := join(t, db.direct), join(t, db.viaProxy(t))
			db.asAdmin(t, tt.withhold)
			later := join(t, db.url(t))
			for i, r := range []*replica{direct, proxied, later} {
				update(t, r, push(fmt.Sprint(i)))
				if rewinds(t, r) != 0 || placeOf(t, r) != placeOf(t, direct) {
					t.Errorf("replica %d takes the server for another one", i)
				}
			}
			if !later.logged(tt.function) || direct.logged("withholds") {
				t.Error("want a warning only from the replica that started without the function")
			}
			backup := filepath.Join(t.TempDir(), "b.db")
			if err := errors.Join(direct.Close(), later.Copy(t.Context(), backup, sqlite.CopyOptions{})); err != nil {
				t.Fatal(err)
			}
			db.asAdmin(t, "UPDATE "+schema+".writer SET stamp = 0, "+tt.loss)
			wantOneRewind(t, proxied, later)

			db.asAdmin(t, "ALTER SCHEMA "+schema+" RENAME TO lost")
			if err := errors.Join(proxied.Close(), later.Close(), Exclusive(t.Context(), db.direct, func(x *Transfer) error { return x.Load(t.Context(), backup, nil) })); err != nil {
				t.Fatal(err)
			}
			if r := join(t, db.direct); len(queued(t, r)) != 3 || rewinds(t, r) != 0 {
				t.Errorf("after a restore: got %q and %d rewinds; want three items and none", queued(t, r), rewinds(t, r))
			}
		})
	}
}

func TestOptionalFunctions(t *testing.T) {
	t.Parallel()
	db, dir := newDatabase(t, postgrestest.Shared(t)), t.TempDir()
	earlier := open(t, db.direct)
	db.asAdmin(t, "REVOKE EXECUTE ON FUNCTION pg_notify, pg_advisory_lock(bigint), pg_table_size, pg_total_relation_size FROM PUBLIC")
	for i, s := range []*Store{open(t, db.direct), earlier} {
		testkit.WaitUntil(t, "a push wakes its target", func() bool {
			return s.Update(t.Context(), func(x store.Tx) error { x.(*tx).Wake(bob); return push(fmt.Sprint(i))(x) }) == nil
		})
	}
	if size, err := earlier.Size(t.Context()); err != nil || size.Data == 0 {
		t.Errorf("got %+v, %v; want an estimate", size, err)
	}
	if err := errors.Join(earlier.Copy(t.Context(), filepath.Join(dir, "backup.db"), sqlite.CopyOptions{}),
		Exclusive(t.Context(), db.direct, func(x *Transfer) error { return x.Export(t.Context(), filepath.Join(dir, "export.db"), nil) })); err != nil {
		t.Error(err)
	}
}

func TestErrorsNameWhatIsMissing(t *testing.T) {
	t.Parallel()
	db := newDatabase(t, postgrestest.Shared(t))
	for _, tt := range []struct{ take, giveBack, want string }{
		{"REVOKE CREATE ON DATABASE {owner} FROM {owner}", "GRANT CREATE ON DATABASE {owner} TO {owner}", "GRANT CREATE"},
		{"REVOKE EXECUTE ON FUNCTION set_config FROM PUBLIC", "GRANT EXECUTE ON FUNCTION set_config TO PUBLIC", "function set_config: GRANT EXECUTE"},
		{"REVOKE SELECT ON pg_class FROM PUBLIC", "GRANT SELECT ON pg_class TO PUBLIC", "table pg_class: GRANT SELECT"},
		{"ALTER FUNCTION pg_is_in_recovery RENAME TO hidden", "ALTER FUNCTION hidden RENAME TO pg_is_in_recovery", "function pg_is_in_recovery"},
		{"REVOKE INSERT ON " + schema + ".items FROM {owner}", "", "table items"},
		{"REVOKE USAGE ON SCHEMA " + schema + " FROM {owner}", "", "schema " + schema + ": GRANT USAGE"},
	} {
		db.asAdmin(t, tt.take)
		s, err := openWithLongTimeouts(t.Context(), testOptions(db.direct))
		if err == nil {
			err = errors.Join(s.Update(t.Context(), func(x store.Tx) error { x.(*tx).Wake(bob); return push("m")(x) }), s.Close())
		}
		if !errors.Is(err, ErrRejected) || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), db.name) {
			t.Errorf("%s: got %v; want ErrRejected with %q", tt.take, err, tt.want)
		}
		if tt.giveBack != "" {
			db.asAdmin(t, tt.giveBack)
			open(t, db.direct)
		}
	}
}

// Supabase's pooler reports its limit as an internal error, which may follow the login.
func TestProxyErrorIsTemporary(t *testing.T) {
	err := translateError(&pgconn.PgError{Code: "XX000", Message: "max clients reached"})
	if !errors.Is(err, store.ErrUnavailable) || !strings.Contains(err.Error(), "connection limit") {
		t.Errorf("got %v; want ErrUnavailable with advice", err)
	}
}
