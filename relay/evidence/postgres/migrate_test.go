package postgres

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/internal/migration"
)

// Concurrent migrations of two databases succeed on a server that has none of the roles
// yet, without a superuser.
//
//test:slow
func TestMigrateAtOnce(t *testing.T) {
	t.Parallel()
	s := postgrestest.Start(t)
	admin, _ := s.Login(t, "postgres", secret, "CREATEROLE NOINHERIT")
	var databases []database
	for range 2 {
		name, dsn := s.Database(t)
		s.Exec(t, dsn, "GRANT CREATE ON DATABASE "+name+" TO "+admin)
		databases = append(databases, database{s, name, dsn})
	}
	if _, err := Open(t.Context(), databases[0].admin); err == nil || !strings.Contains(err.Error(), "run agentmbx evidence migrate") {
		t.Errorf("open before that: got %v; want what to run", err)
	}
	steps, err := migration.Load(schemaFiles)
	if err != nil {
		t.Fatal(err)
	}
	var dsns []string
	for _, d := range databases {
		dsns = append(dsns, d.via(t, s.DSN(admin, secret, d.name)))
	}
	var all sync.WaitGroup
	for i := range 8 {
		all.Go(func() {
			if version, err := Migrate(t.Context(), dsns[i%2]); version != len(steps) || err != nil {
				t.Errorf("migrate: got %d, %v; want %d", version, err, len(steps))
			}
		})
	}
	all.Wait()
	if t.Failed() {
		return
	}
	for _, d := range databases {
		if version, err := Migrate(t.Context(), d.admin); version != len(steps) || err != nil {
			t.Errorf("migrate again: got %d, %v; want %d", version, err, len(steps))
		}
		if _, err := d.producer(t).Put(t.Context(), events(1)); err != nil {
			t.Errorf("put: %v", err)
		}
		if rows, err := d.outbox(t).Claim(t.Context(), 9, time.Now().Add(time.Hour)); len(rows) != 1 || err != nil {
			t.Errorf("claim: got %d, %v; want 1", len(rows), err)
		}
	}

	nobody, dsn := s.Login(t, databases[0].name, secret, "")
	if _, err := Migrate(t.Context(), dsn); err == nil || !strings.Contains(err.Error(), "use a superuser") {
		t.Errorf("migrate as %s: got %v; want who may", nobody, err)
	}

	// Open refuses a database in which producers can act as the relay.
	s.Exec(t, databases[0].admin, fmt.Sprintf("GRANT %s TO %s", RelayRole, AppRole))
	if _, err := Open(t.Context(), databases[0].login(t, RelayRole)); err == nil || !strings.Contains(err.Error(), "REVOKE "+RelayRole) {
		t.Errorf("open where producers may act as relays: got %v; want what to revoke", err)
	}
}

// An owner who lacks privileges gets the statements that grant them, and they work.
//
//test:slow
func TestMigrateAdvisesGrants(t *testing.T) {
	t.Parallel()
	s := postgrestest.Start(t)
	// From PostgreSQL 16, CREATEROLE no longer lets a role grant itself other roles.
	since16 := func(statement string) string {
		if s.Version() < 16 {
			return ""
		}
		return statement
	}
	for _, tt := range []struct{ name, role, setup, want string }{ // in order: the first creates the roles
		{"no privileges", "first", "", `ALTER ROLE "first" CREATEROLE; GRANT CREATE ON DATABASE "{db}" TO "first";`},
		{"second owner", "second", "ALTER ROLE {role} CREATEROLE; ALTER DATABASE {db} OWNER TO {role}", since16(`GRANT ibex_evidence_owner TO "second";`)},
		{"name that needs quotes", `Team "B"; x`, "ALTER ROLE {role} NOINHERIT", `GRANT ibex_evidence_owner TO "Team ""B""; x"; GRANT CREATE ON DATABASE "{db}" TO "Team ""B""; x";`},
		{"member that cannot set the role", "member", "ALTER DATABASE {db} OWNER TO {role}; GRANT ibex_evidence_owner TO {role}" + since16(" WITH SET FALSE"), since16(`GRANT ibex_evidence_owner TO "member" WITH SET TRUE;`)},
		{"roles created by hand", "manual", "ALTER DATABASE {db} OWNER TO {role}; GRANT ibex_evidence_owner TO {role}; " +
			"ALTER ROLE ibex_evidence_writer RENAME TO old_writer; CREATE ROLE ibex_evidence_writer", `GRANT ibex_evidence_writer TO ibex_evidence_owner;`},
	} {
		name, admin := s.Database(t)
		fill := strings.NewReplacer("{role}", pgx.Identifier{tt.role}.Sanitize(), "{db}", name).Replace
		s.Exec(t, admin, fill("CREATE ROLE {role} LOGIN PASSWORD '"+secret+"'; "+tt.setup))
		dsn := database{s, name, admin}.via(t, s.DSN(tt.role, secret, name))
		var advised string
		if _, err := Migrate(t.Context(), dsn); err != nil {
			_, advised, _ = strings.Cut(strings.TrimSuffix(err.Error(), " (SQLSTATE 42501)"), "have one run: ")
			if advised == "" {
				t.Fatalf("%s: got %v; want statements to run", tt.name, err)
			}
			s.Exec(t, admin, advised)
		}
		if advised != fill(tt.want) {
			t.Errorf("%s: got advice %q; want %q", tt.name, advised, fill(tt.want))
		}
		if _, err := Migrate(t.Context(), dsn); err != nil {
			t.Errorf("%s: after following the advice: %v", tt.name, err)
		}
	}
}

func TestMigrateKeepsAnotherSchemaNamedEvidence(t *testing.T) {
	t.Parallel()
	s := postgrestest.Shared(t)
	_, dsn := s.Database(t)
	s.Exec(t, dsn, "CREATE SCHEMA evidence")
	if _, err := Migrate(t.Context(), dsn); err == nil || !strings.Contains(err.Error(), "not an outbox") {
		t.Errorf("got %v; want the schema named as the cause", err)
	}
}

// Under any default isolation level, concurrent migrations succeed, and relays and
// producers use read committed.
func TestIsolationOfTheDatabase(t *testing.T) {
	t.Parallel()
	s := postgrestest.Shared(t)
	name, dsn := s.Database(t)
	s.Exec(t, dsn, "ALTER DATABASE "+name+" SET default_transaction_isolation = 'serializable'")
	d := database{s, name, dsn}
	dsn = d.via(t, dsn)
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			if _, err := Migrate(t.Context(), dsn); err != nil {
				t.Errorf("migrate: %v", err)
			}
		})
	}
	all.Wait()
	for who, pool := range map[string]*rolePool{"a relay": d.outbox(t).pool, "a producer": d.producer(t).pool} {
		if level, err := pool.queryValue[string](t.Context(), "SHOW transaction_isolation"); level != "read committed" || err != nil {
			t.Errorf("%s: got %s, %v; want read committed", who, level, err)
		}
	}
}

func TestOpenRequiresTheSchema(t *testing.T) {
	t.Parallel()
	d := migrated(t) // creates the roles
	name, dsn := d.server.Database(t)
	none := database{d.server, name, dsn}
	wants := func(what string) {
		t.Helper()
		if _, err := Open(t.Context(), none.login(t, RelayRole)); err == nil || !strings.Contains(err.Error(), "run agentmbx evidence migrate") {
			t.Errorf("open %s: got %v; want what to run", what, err)
		}
	}
	wants("a database without an outbox")
	if _, err := Migrate(t.Context(), dsn); err != nil {
		t.Fatal(err)
	}
	d.server.Exec(t, dsn, "DELETE FROM evidence.migrations WHERE version > 1")
	wants("an older outbox")
}

// Migrate registers the event types that SQL producers may write.
func TestMigrateRegistersEventTypes(t *testing.T) {
	t.Parallel()
	d := migrated(t)
	conn := d.connect(t, d.admin)
	var known int
	if err := conn.QueryRow(t.Context(), "SELECT count(*) FROM evidence.event_types WHERE name = ANY ($1)", evidence.Types).Scan(&known); err != nil || known != len(evidence.Types) {
		t.Errorf("types: got %d, %v; want %d", known, err, len(evidence.Types))
	}
}

func TestMigrateRequiresUTF8(t *testing.T) {
	t.Parallel()
	s := postgrestest.Shared(t)
	name, dsn := s.Database(t)
	s.Exec(t, dsn, fmt.Sprintf("CREATE DATABASE %s_ascii ENCODING 'SQL_ASCII' TEMPLATE template0", name))
	if _, err := Migrate(t.Context(), strings.Replace(dsn, name, name+"_ascii", 1)); err == nil || !strings.Contains(err.Error(), "ENCODING 'UTF8'") {
		t.Errorf("got %v; want which encoding to take", err)
	}
}
