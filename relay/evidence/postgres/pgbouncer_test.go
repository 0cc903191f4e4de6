//go:build integration

package postgres

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// eachBackend holds size transactions open at once, so that fn sees every server
// connection of a pool of that size. It returns fn's results, sorted.
func eachBackend(t *testing.T, d database, dsn string, size int, fn func(pgx.Tx) string) (results []string) {
	t.Helper()
	for range size {
		tx, err := d.connect(t, dsn).Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer func() {
			if err := tx.Commit(t.Context()); err != nil {
				t.Error(err)
			}
		}()
		results = append(results, fn(tx))
	}
	slices.Sort(results)
	return results
}

// An application shares its login role, and so its server connections, with a migration,
// a producer and a relay.
func TestPgBouncerSharedWithAnApplication(t *testing.T) {
	t.Parallel()
	s := migrated(t).server // creates the roles
	for _, size := range []int{1, 3} {
		for name, leftovers := range map[string]string{
			"clean": "SELECT",
			"dirty": oddSettings + "; CREATE TEMP TABLE migrations (version int); CREATE TEMP TABLE pg_tables (); SET app.org_id = 'x'; SET ROLE ibex_app",
		} {
			t.Run(fmt.Sprint(name, " pool of ", size), func(t *testing.T) {
				t.Parallel()
				name, admin := s.Database(t)
				d := database{s, name, admin}
				login, direct := s.Login(t, name, secret, "IN ROLE ibex_evidence_owner, "+RelayRole+", "+AppRole)
				s.Exec(t, admin, "ALTER DATABASE "+name+" OWNER TO "+login)
				dsn := d.pooler(t, size).Via(direct)
				eachBackend(t, d, dsn, size, func(tx pgx.Tx) string {
					if _, err := tx.Exec(t.Context(), leftovers); err != nil {
						t.Fatal(err)
					}
					return ""
				})
				states := func() []string {
					return eachBackend(t, d, dsn, size, func(tx pgx.Tx) string { return sessionState(t, tx) })
				}
				before := states()
				for range 2 { // a second client collides with any named statement of the first
					if _, err := Migrate(t.Context(), dsn); err != nil {
						t.Fatal(err)
					}
					o, p := open(t, dsn)
					useEverything(t, o, p)
				}
				if after := states(); !slices.Equal(after, before) {
					t.Errorf("got  %q\nwant %q", after, before)
				}
			})
		}
	}
}

func TestPgBouncerWithTheCallersTransaction(t *testing.T) {
	t.Parallel()
	d := migrated(t)
	for _, size := range []int{1, 3} {
		_, direct := d.server.Login(t, d.name, secret, "IN ROLE "+AppRole)
		dsn := d.pooler(t, size).Via(direct)
		eachBackend(t, d, dsn, size, func(pgx.Tx) string { return "" }) // fills the pool
		for range 2 {
			conn := d.connect(t, dsn)
			for range size + 1 {
				writeInTx(t, conn)
			}
		}
	}
}

func TestPgBouncerErrors(t *testing.T) {
	t.Parallel()
	d := migrated(t)
	direct := d.login(t, RelayRole+", "+AppRole)
	for _, tt := range []struct {
		name, dsn string
		settings  []string
		busy      bool // another client has a transaction open
		want      string
	}{
		{name: "wrong password", dsn: strings.Replace(direct, secret, secret+"2", 1), want: "check the user name, password"},
		{name: "unknown role", dsn: d.server.DSN("marked_role", secret, d.name), want: "check the user name, password"},
		{name: "unknown database with auth_query", dsn: strings.Replace(direct, d.name, "marked_database", 1), want: "password and database"},
		{name: "unknown database with auth_file", dsn: strings.Replace(d.admin, d.name, "marked_database", 1), want: "[databases] section"},
		{name: "startup parameter", dsn: direct + "&search_path=marked", want: "set it with ALTER ROLE"},
		{name: "options", dsn: direct + "&options=-cstatement_timeout%3D5000", want: "set it with ALTER ROLE"},
		{name: "too many clients", dsn: direct, settings: []string{"max_client_conn = 0"}, want: "raise max_client_conn"},
		{name: "no free connection", dsn: direct, settings: []string{"default_pool_size = 1", "query_wait_timeout = 1"}, busy: true, want: "raise pool_size"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			pooler := d.server.StartPooler(t, d.name, tt.settings...)
			if tt.busy {
				// query_wait_timeout also applies while the pooler opens its first connections.
				testkit.WaitUntil(t, "a client holds the only connection", func() bool {
					conn, err := pgx.Connect(t.Context(), pooler.Via(direct))
					if err != nil {
						return false
					}
					t.Cleanup(func() { conn.Close(context.Background()) })
					_, err = conn.Begin(t.Context())
					return err == nil
				})
			}
			wantConnectError(t, pooler.Via(tt.dsn), tt.want)
		})
	}
}

func TestPgBouncerWithoutItsDatabase(t *testing.T) {
	t.Parallel()
	d := migrated(t)
	pooler := d.server.StartPooler(t, "marked_database", "server_login_retry = 0")
	wantConnectError(t, pooler.Via(strings.Replace(d.admin, d.name, "marked_database", 1)), "no such database")
}

func TestPgBouncerInStatementMode(t *testing.T) {
	t.Parallel()
	s := postgrestest.Shared(t)
	name, admin := s.Database(t)
	if _, err := Migrate(t.Context(), s.StartPooler(t, name, "pool_mode = statement").Via(admin)); err == nil || !strings.Contains(err.Error(), "set pool_mode to transaction") {
		t.Errorf("got %v; want which mode to set", err)
	}
}
