package postgres

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/agentmbx/agentmbx/relay/evidence"
)

// state returns the SQLSTATE of a driver error, or "".
func state(err error) string {
	var pg *pgconn.PgError
	if errors.As(err, &pg) {
		return pg.Code
	}
	return ""
}

// Each role can call its own functions and access nothing else.
func TestRolesAreDenied(t *testing.T) {
	t.Parallel()
	d := migrated(t)
	if _, err := d.producer(t).Put(t.Context(), events(2)); err != nil {
		t.Fatal(err)
	}
	const put = "SELECT evidence.put('run.committed', 'run/1', 1, '{}', 'metadata', 's', 1)"
	tables := []string{"SELECT * FROM evidence.outbox", "SELECT * FROM evidence.sessions", "SELECT * FROM evidence.tallies", "SELECT * FROM evidence.migrations",
		"INSERT INTO evidence.sessions VALUES (gen_random_uuid(), 's', 1)", "UPDATE evidence.outbox SET state = 'delivered'", "DELETE FROM evidence.outbox", "TRUNCATE evidence.outbox",
		"CREATE TABLE evidence.t (a int)", "SET ROLE ibex_evidence_owner", "SET ROLE ibex_evidence_writer"}
	relay := []string{"SELECT * FROM evidence.claim(1, now())", "SELECT evidence.finish('{1}', '{1}', ARRAY[now()], '{delivered}', ARRAY[now()], '{x}', now())", "SELECT evidence.recover(now(), now())",
		"SELECT * FROM evidence.counts()", "SELECT * FROM evidence.poisoned(9, 9)", "SELECT evidence.requeue(1, now())", "SELECT evidence.discard(1)", "SELECT evidence.prune(now(), 1)", "SELECT evidence.replay(now(), now(), 1)",
		fmt.Sprintf("SELECT evidence.fence('%s', 's', 1)", org)}
	app := []string{put, "SELECT evidence.touch('s', 1)", "SELECT evidence.tombstone('t')"}
	for _, tt := range []struct {
		name, granted, as string
		allowed, denied   [][]string
	}{
		{"a relay", RelayRole, RelayRole, [][]string{relay}, [][]string{tables, app, {"SET ROLE ibex_app"}}},
		{"a producer", AppRole, AppRole, [][]string{app}, [][]string{tables, relay, {"SET ROLE ibex_evidence_relay"}}},
		{"a relay's login that does not act as one", RelayRole, "", nil, [][]string{tables, relay, app}},
		{"a producer's login that does not act as one", AppRole, "", nil, [][]string{tables, relay, app}},
		{"anybody", "", "", nil, [][]string{tables, relay, app, {"SET ROLE ibex_evidence_relay", "SET ROLE ibex_app"}}},
	} {
		conn := d.connect(t, d.login(t, tt.granted))
		try := func(statement string) error { // always rolls back
			return pgx.BeginFunc(t.Context(), conn, func(tx pgx.Tx) error {
				if _, err := tx.Exec(t.Context(), "SELECT set_config('app.org_id', $1, true)", org.String()); err != nil {
					t.Fatal(err)
				}
				if tt.as != "" {
					if _, err := tx.Exec(t.Context(), "SET LOCAL ROLE "+tt.as); err != nil {
						t.Fatal(err)
					}
				}
				_, err := tx.Exec(t.Context(), statement)
				return errors.Join(err, errUndo)
			})
		}
		for _, list := range tt.allowed {
			for _, statement := range list {
				if err := try(statement); state(err) != "" || !errors.Is(err, errUndo) {
					t.Errorf("%s: %s: got %v; want it allowed", tt.name, statement, err)
				}
			}
		}
		for _, list := range tt.denied {
			for _, statement := range list {
				if err := try(statement); state(err) != "42501" {
					t.Errorf("%s: %s: got %v; want it denied", tt.name, statement, err)
				}
			}
		}
	}
}

var errUndo = errors.New("undo")

// If the login role lacks the required role, the error names the missing grant.
func TestOpenRequiresTheRole(t *testing.T) {
	t.Parallel()
	d := migrated(t)
	for _, granted := range []string{"", AppRole} {
		if _, err := Open(t.Context(), d.login(t, granted)); err == nil || !strings.Contains(err.Error(), "GRANT "+RelayRole) {
			t.Errorf("open with %q: got %v; want what to grant", granted, err)
		}
	}
	if _, err := OpenProducer(t.Context(), d.login(t, RelayRole)); err == nil || !strings.Contains(err.Error(), AppRole) {
		t.Errorf("open as a producer with %s: got %v; want what to grant", RelayRole, err)
	}
}

// Row-level security limits the producer functions to one organisation.
func TestOrganizationsAreIsolated(t *testing.T) {
	t.Parallel()
	d := migrated(t)
	p, other := d.producer(t), uuid.New()
	theirs := event(1)
	theirs.OrgID = other
	if _, err := p.Put(t.Context(), []evidence.Event{event(0), theirs}); err != nil {
		t.Fatal(err)
	}
	for _, o := range []uuid.UUID{org, other} {
		if err := p.Touch(t.Context(), o, "s", 1); err != nil {
			t.Fatal(err)
		}
	}
	conn := d.connect(t, d.admin)
	exec := func(statement string, args ...any) error {
		_, err := conn.Exec(t.Context(), statement, args...)
		return err
	}
	if err := exec("SET ROLE ibex_evidence_writer"); err != nil { // the role that those functions run as
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name, org string
		want      string
	}{
		{"none", "", "[]"}, {"ours", org.String(), fmt.Sprintf("[%s %s]", org, org)}, {"theirs", other.String(), fmt.Sprintf("[%s %s]", other, other)}, {"a third", uuid.NewString(), "[]"},
	} {
		if err := exec("SELECT set_config('app.org_id', $1, false)", tt.org); err != nil {
			t.Fatal(err)
		}
		rows, err := conn.Query(t.Context(), "SELECT org_id::text FROM evidence.outbox UNION ALL SELECT org_id::text FROM evidence.sessions")
		if err != nil {
			t.Fatal(err)
		}
		seen, err := pgx.CollectRows(rows, pgx.RowTo[string])
		if err != nil || fmt.Sprint(seen) != tt.want {
			t.Errorf("%s: got %v, %v; want %s", tt.name, seen, err, tt.want)
		}
		if err := exec("INSERT INTO evidence.sessions VALUES ($1, 'new', 1)", uuid.New()); state(err) != "42501" {
			t.Errorf("%s: write to a fourth: got %v; want it denied", tt.name, err)
		}
	}

	// An event ID that another organisation has used is rejected like any other conflict.
	theirs.OrgID = org
	if _, err := p.Put(t.Context(), []evidence.Event{theirs}); code(err) != evidence.CodeExists {
		t.Errorf("another organization's id: got %v; want %s", err, evidence.CodeExists)
	}
}

// code returns the code of a RefusedError, or "".
func code(err error) string {
	var refused *evidence.RefusedError
	if errors.As(err, &refused) {
		return refused.Code
	}
	return ""
}
