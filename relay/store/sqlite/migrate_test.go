package sqlite

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
)

// releasedSchemas returns the paths of SQL dumps written by the binary of each older schema.
func releasedSchemas(t *testing.T) []string {
	t.Helper()
	dumps, err := filepath.Glob("testdata/schema_*.sql")
	newest, err2 := NewestSchema()
	if err != nil || err2 != nil || len(dumps) != newest-1 {
		t.Fatalf("got dumps %v of %d schemas, %v; want one of each but the newest", dumps, newest, errors.Join(err, err2))
	}
	return dumps
}

// restoreDump creates a store from a dump, in a new folder.
func restoreDump(t *testing.T, dump string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	c, err := dbfile.Open(filepath.Join(dir, FileName), "rwc", nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, q := range dbfile.NewStorePragmas {
		if err := c.Query(func(tables.Row) error { return nil }, q); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := c.Exec(string(readFile(t, dump))); err != nil {
		t.Fatalf("%s: %v", dump, err)
	}
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	return dir
}

// rowsOf holds selected columns of a table's rows.
type rowsOf struct {
	columns []string
	rows    []string
}

// content lists the rows of all tables, except the schema version. For a table that is in
// before, it reads the same columns.
func content(t *testing.T, c *tables.Conn, before map[string]rowsOf) map[string]rowsOf {
	t.Helper()
	read := func(query string, args ...any) (list []string) {
		t.Helper()
		if err := c.Query(func(r tables.Row) error { list = append(list, r.Text(0)); return nil }, query, args...); err != nil {
			t.Fatalf("%s: %v", query, err)
		}
		return list
	}
	tables := map[string]rowsOf{}
	for _, table := range read("SELECT name FROM sqlite_schema WHERE type = 'table'") {
		columns := before[table].columns
		if columns == nil {
			columns = read("SELECT 'quote(' || name || ')' FROM pragma_table_info(?)", table)
		}
		rows := read("SELECT " + strings.Join(columns, " || ', ' || ") + " FROM " + table)
		slices.Sort(rows) // a migration may change the primary key
		tables[table] = rowsOf{columns, slices.DeleteFunc(rows, func(r string) bool { return strings.HasPrefix(r, "'schema_version'") })}
	}
	return tables
}

func contentAt(t *testing.T, dir string, before map[string]rowsOf) map[string]rowsOf {
	t.Helper()
	c, err := dbfile.Open(filepath.Join(dir, FileName), "rw", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	return content(t, c, before)
}

// sameRows fails the test unless the tables in before have the same rows in after. Only
// totals and sqlite_sequence may gain rows.
func sameRows(t *testing.T, when string, before, after map[string]rowsOf) {
	t.Helper()
	for _, table := range slices.Sorted(maps.Keys(before)) {
		was, is := before[table].rows, after[table].rows
		if table == "sqlite_sequence" || table == "totals" {
			is = slices.DeleteFunc(slices.Clone(is), func(r string) bool { return !slices.Contains(was, r) })
		}
		if !slices.Equal(was, is) {
			t.Errorf("%s: %s: got %q; want %q", when, table, is, was)
		}
	}
}

// A store of any older schema is migrated with all its data, and then works like a new one.
func TestReleasedSchemasAreMigrated(t *testing.T) {
	t.Parallel()
	newest, err := NewestSchema()
	if err != nil {
		t.Fatal(err)
	}
	for i, dump := range releasedSchemas(t) {
		t.Run(filepath.Base(dump), func(t *testing.T) {
			dir := restoreDump(t, dump)
			before := contentAt(t, dir, nil)
			if items, meta := len(before["items"].rows), len(before["meta"].rows); items < 5 || meta < 5 {
				t.Fatalf("got %d items, %d rows of meta in the dump; want a store with some of everything", items, meta)
			}
			s := mustOpen(t, testOptions(dir))
			if err := s.Check(t.Context()); err != nil {
				t.Errorf("check: %v", err)
			}
			if err := s.View(t.Context(), func(r store.Reader) error {
				in, err := r.Info()
				if in.Schema != newest || in.Epoch != "epoch-1" || in.RelayKey != relayKey {
					t.Errorf("got %+v; want schema %d and the rest as it was in %d", in, newest, i+1)
				}
				sameRows(t, "migrated", before, content(t, r.(tables.Reader).Conn, before))
				return err
			}); err != nil {
				t.Fatal(err)
			}
			checkStillUsable(t, s)
			checkedClose(t, s)
			again := mustOpen(t, testOptions(dir))
			if got := queued(t, again, "alpha"); !slices.Equal(got, []string{"for ever", "receipt", "new"}) {
				t.Errorf("reopened: got %v; want what was left", got)
			}
		})
	}
}

// checkStillUsable exercises the features of later schemas on a store made from a dump.
func checkStillUsable(t *testing.T, s *Store) {
	t.Helper()
	alpha, beta := storetest.Key("alpha"), storetest.Key("beta")
	at := time.Date(2026, 10, 3, 12, 0, 0, 0, time.UTC)
	if err := s.Update(t.Context(), func(tx store.Tx) error {
		for id, seq := range map[string]int64{"acked": 1, "queued": 2} {
			if d, err := tx.Dedup(beta, id, alpha); err != nil || d.Seq != seq {
				t.Errorf("dedup of %s: got %+v, %v; want seq %d", id, d, err, seq)
			}
		}
		if seq, err := tx.Insert(storetest.Mail(alpha, beta, "new", 10)); err != nil || seq != 5 {
			t.Errorf("insert: got seq %d, %v; want 5", seq, err)
		}
		_, err := tx.StartRun(store.Run{Job: "sweep", Holder: "p", StartedAt: at})
		session := store.Enrolment{Key: storetest.Key("epsilon"), Name: "epsilon", Account: "acme", AuthorizedBy: "jwks", ClientID: "client-1", EnrolledAt: at, SessionEnds: at.Add(time.Minute)}
		if err := tx.PutEnrolment(session); err != nil {
			return err
		}
		if list, err := tx.ByClientID("client-1", 9); err != nil || len(list) != 1 || list[0] != session {
			t.Errorf("hosts of a credential: got %+v, %v; want %+v", list, err, session)
		}
		if err := errors.Join(tx.PutDenyList(store.DenyList{ID: "jti", Source: "issuer", IAT: at, Expires: at.Add(time.Minute)}),
			tx.AddAlert(store.Alert{At: at, Kind: "kind", Text: "told"}),
			tx.PutDelivery(store.Delivery{ID: "01", Channel: "ops", Kind: "kind", Alerts: 1, State: store.DeliveryPending, CreatedAt: at, NextAt: at}), tx.AddEvidence(event("host", at))); err != nil {
			return err
		}
		return errors.Join(err, tx.Hold(alpha, 2, at, "operator", "reason"), tx.SetState("a", []byte("1")))
	}); err != nil {
		t.Fatalf("after the migration: %v", err)
	}
	mustView(t, s, func(r store.Reader) error {
		for _, label := range []string{"alpha", "beta", "gamma", "gamma 2"} {
			list, err := r.ByFingerprint(storetest.Key(label).Fingerprint(), 5)
			if err != nil || len(list) != 1 || list[0].Key != storetest.Key(label) {
				t.Errorf("fingerprint of %s: got %+v, %v; want it found", label, list, err)
			}
		}
		first := at.AddDate(0, 0, -1) // the earliest time in the dumps
		for what, want := range map[[2]string]string{{"fp", ""}: "blocked", {"x", "client"}: "listed", {"x", ""}: ""} {
			if d, err := r.Denied(what[0], what[1], first); ignoreNotFound(err) != nil || d.Reason != want {
				t.Errorf("denial of %q: got %+v, %v; want reason %q", what, d, err, want)
			}
		}
		if e, err := r.Enrolment(alpha); err != nil || e.ClientID != "" || !e.SessionEnds.IsZero() {
			t.Errorf("got %+v, %v; want neither credential nor session", e, err)
		}
		want := store.Queue{Target: alpha, Usage: store.Usage{Items: 4, Bytes: 150}, Held: store.Usage{Items: 1, Bytes: 60}, Oldest: first, Head: 5, Acked: 1}
		if q, err := r.Queue(alpha); err != nil || q != want {
			t.Errorf("got %+v, %v; want %+v", q, err, want)
		}
		return nil
	})
}

// Items held under schema 2 are counted as held, and can be released.
func TestHeldItemsOfSchema2(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, testOptions(restoreDump(t, "testdata/schema_002.sql")))
	first := time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)
	gamma, nobody := storetest.Key("gamma 2"), storetest.Key("nobody")
	mustView(t, s, func(r store.Reader) error {
		for _, want := range []store.Queue{
			{Target: gamma, Usage: store.Usage{Items: 3, Bytes: 126}, Held: store.Usage{Items: 2, Bytes: 86}, Oldest: first.Add(time.Minute), Head: 3},
			{Target: nobody, Usage: store.Usage{Items: 1, Bytes: 25}, Held: store.Usage{Items: 1, Bytes: 25}, Head: 1},
		} {
			if q, err := r.Queue(want.Target); err != nil || q != want {
				t.Errorf("got %+v, %v; want %+v", q, err, want)
			}
		}
		if n, err := r.Totals(); err != nil || n.Held != 3 || n.Items != 8 {
			t.Errorf("totals: got %+v, %v; want 3 of 8 held", n, err)
		}
		return nil
	})
	if err := s.Update(t.Context(), func(tx store.Tx) error {
		seq, err := tx.Release(gamma, 1)
		if seq != 4 {
			t.Errorf("released: got seq %d; want 4", seq)
		}
		_, err2 := tx.Release(nobody, 1)
		return errors.Join(err, err2, tx.RemoveDenial(1))
	}); err != nil {
		t.Fatal(err)
	}
}

// Denials from schema 3 still apply, and the IDs of removed ones are not reused.
func TestDenialsOfSchema3(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, testOptions(restoreDump(t, "testdata/schema_003.sql")))
	at, mallory := time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC), storetest.Key("mallory").Fingerprint()
	applyChanges(t, s, addDenial("new", "operator", "new"))
	mustView(t, s, func(r store.Reader) error {
		for _, tt := range []struct {
			client string
			at     time.Time
			want   int64
		}{{"", at, 4}, {"", at.AddDate(9, 0, 0), 4}, {"client", at, 4}} {
			if d, err := r.Denied(mallory, tt.client, tt.at); err != nil || d.ID != tt.want {
				t.Errorf("denied with %q at %s: got %+v, %v; want number %d", tt.client, tt.at, d, err, tt.want)
			}
		}
		if d, err := r.Denied("new", "", at); err != nil || d.ID != 6 {
			t.Errorf("a new one: got %+v, %v; want number 6", d, err)
		}
		return r.DenialsNaming(mallory, "client", func(d store.Denial) bool {
			if d.ID != 3 || d.Reason != "both" {
				t.Errorf("naming both: got %+v; want number 3", d)
			}
			return true
		})
	})
}

// A migration that fails at any statement leaves the schema that the store had or, once
// it is committed, the newest. The next start opens either.
//
//test:slow
func TestMigrationFailsWhole(t *testing.T) {
	t.Parallel()
	for i, dump := range releasedSchemas(t) {
		try := func(at int, applied bool) (f *injector, dir string, err error) {
			t.Helper()
			dir = restoreDump(t, dump)
			c, err := dbfile.Open(filepath.Join(dir, FileName), "rw", nil)
			if err != nil {
				t.Fatal(err)
			}
			f = &injector{}
			f.arm(at, applied, "")
			c.Fault = f.hook
			err = dbfile.Migrate(c, dbfile.MigrateOptions{Key: relayKey})
			if e := c.Close(); e != nil {
				t.Fatal(e)
			}
			return f, dir, err
		}
		whole, _, err := try(-1, false)
		if err != nil {
			t.Fatal(err)
		}
		before := contentAt(t, restoreDump(t, dump), nil)
		writes := 0
		for at, query := range whole.record {
			if i+1 < 6 && query != "COMMIT" && at > 12 {
				continue // later steps are tried with their own dumps
			}
			for _, applied := range []bool{false, true} {
				if runsSample() && at%4 != 0 && query != "COMMIT" {
					continue
				}
				if applied && (strings.HasPrefix(query, "SELECT") || strings.HasPrefix(query, "PRAGMA")) {
					continue // a read has no effect to apply
				}
				what := fmt.Sprintf("%s: statement %d (applied %v) %.30q", filepath.Base(dump), at, applied, query)
				f, dir, err := try(at, applied)
				if !f.fired || !errors.Is(err, errInjected) {
					t.Errorf("%s: got %v, fired %v; want the injected error", what, err, f.fired)
				}
				c, err := dbfile.Open(filepath.Join(dir, FileName), "rw", nil)
				if err != nil {
					t.Fatal(err)
				}
				in, err := tables.Reader{Conn: c}.Info()
				want := i + 1
				if query == "COMMIT" && applied {
					want = len(releasedSchemas(t)) + 1
				}
				if err != nil || in.Schema != want {
					t.Errorf("%s: got schema %d, %v; want %d", what, in.Schema, err, want)
				}
				if err := dbfile.Check(c, want); err != nil {
					t.Errorf("%s: check as of schema %d: %v", what, want, err)
				}
				if err := c.Close(); err != nil {
					t.Fatal(err)
				}
				after := contentAt(t, dir, before)
				sameRows(t, what, before, after)
				if want == i+1 && len(after) != len(before) {
					t.Errorf("%s: got tables %v; want none of a later schema", what, slices.Sorted(maps.Keys(after)))
				}
				checkedClose(t, mustOpen(t, testOptions(dir))) // the next start
				if applied {
					writes++
				}
			}
		}
		if writes < 4 && !runsSample() { // BEGIN, the schema, its version, COMMIT
			t.Errorf("%s: got %d writes of a migration; want more", dump, writes)
		}
	}
}

func TestUpgradeWithoutSpaceChangesNothing(t *testing.T) {
	t.Parallel()
	o := testOptions(restoreDump(t, "testdata/schema_006.sql"))
	o.Free = func(string) (free, size int64, err error) { return 8 * dedupRewriteBytes, 1 << 30, nil } // it has nine rows
	if _, err := Open(t.Context(), o); !errors.Is(err, store.ErrFull) || !strings.Contains(err.Error(), "requires 1 MiB more") {
		t.Fatalf("got %v; want ErrFull with the missing space", err)
	}
	if got := openFile(t, checkpointedFile(t, o.Dir)).Info().Schema; got != 6 {
		t.Errorf("got schema %d; want 6, which the previous release opens", got)
	}
}
