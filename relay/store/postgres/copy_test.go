package postgres_test

import (
	"bytes"
	"database/sql"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/relay/store/internal/dump"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/testdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// everyTable fills each table. ?1 is awkward text, and ?2 is JSON with invalid UTF-8.
// The items have the largest size that the limits allow.
var everyTable = []string{
	`UPDATE meta SET v = '12345' WHERE k = 'epoch'`,
	`INSERT INTO enrolments VALUES (zeroblob(32), ?1, '', ?1, ?1, ?1, 1, NULL, ?1, ?1, 2), (randomblob(32), 'Gone', 'o', NULL, NULL, 'x', 1, 5, 'f', NULL, NULL)`,
	`INSERT INTO last_seen VALUES (zeroblob(32), 9223372036854775807)`,
	`INSERT INTO deny VALUES (3, ?1, NULL, ?1, ?1, 1, NULL), (40, NULL, 'c', '', '', 1, 2)`,
	`DELETE FROM deny WHERE id = 40`,
	`INSERT INTO deny_lists VALUES (?1, ?1, 1, 2)`,
	`INSERT INTO sender_lists VALUES (zeroblob(32), x'', -1, x'00', ?1)`,
	`INSERT INTO listed_senders VALUES (randomblob(32), zeroblob(32))`,
	`INSERT INTO enc_ads VALUES (zeroblob(32), ?1, ?1, ?1, 1)`,
	`INSERT INTO enc_ad_records VALUES (zeroblob(32), x'', ?1, 1)`,
	`INSERT INTO items SELECT zeroblob(32), column1, 'envelope', ?1, randomblob(32), ?1, randomblob(32), 4194304, 1, NULL, randomblob(4194304) FROM (VALUES (2), (1))`,
	`INSERT INTO quarantine VALUES (zeroblob(32), 3, 'receipt', ?1, randomblob(32), '', randomblob(32), 1, 1, 2, 3, ?1, ?1, CAST('held subject' AS BLOB))`,
	`INSERT INTO dedup VALUES (zeroblob(32), ?1, zeroblob(32), randomblob(32), 1, 1, 1, 'expired', 2, 0), (zeroblob(32), '\', zeroblob(32), randomblob(32), 2, 1, 0, NULL, NULL, 0)`,
	`INSERT INTO seqs VALUES (zeroblob(32), 4, 3, 8388609, 8, 1, 1, 1)`,
	`INSERT INTO acked VALUES (zeroblob(32), 0)`,
	`INSERT INTO shares VALUES (zeroblob(32), zeroblob(32), 1, 1)`,
	`INSERT INTO accounts VALUES (?1, 1, 1)`,
	`INSERT INTO rotations VALUES (randomblob(32), zeroblob(32), ?1, x'01', 1)`,
	`INSERT INTO lineages VALUES (7, zeroblob(32), 1)`,
	`INSERT INTO former_keys VALUES (randomblob(32), 7, 1, 1)`,
	`INSERT INTO published_rotations (rowid, old_pubkey, new_pubkey, host_name, record, at, publisher)
		VALUES (9, zeroblob(32), randomblob(32), ?1, x'01', 1, zeroblob(32)), (4, randomblob(32), randomblob(32), 'b', x'02', 1, zeroblob(32))`,
	`INSERT INTO ops VALUES (5, 1, ?1, ?2), (6, 1, 'rekey', json_object('from', 'old', 'relay_pubkey', 'AQAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA='))`,
	`INSERT INTO job_runs VALUES (8, ?1, ?1, ?1, 1, NULL, NULL, ?1)`,
	`INSERT INTO state VALUES (?1, ?2), ('lifted_denials', '[{"id":40,"digest":"d"}]')`,
	`INSERT INTO policies VALUES (?1, ?1, 1, ?2), ('', 'removed', 1, NULL)`,
	`INSERT INTO rollups VALUES (60000, 120000, 1, 1, 2, 3, 4, 5, 6, 7, 8)`,
	`INSERT INTO alerts VALUES (2, 1, ?1, ?1, ?1)`,
	`INSERT INTO deliveries VALUES (?1, ?1, ?1, ?1, ?1, 1, 'needs-review', 1, NULL, 2, 3, 1, 64, -1, ?1, ?1, 0, ?1),
		('p', 'c', '', 'k', '', 1, 'pending', 1, 2, NULL, NULL, 0, 1, 0, '', '', 1, 'not in a backup')`,
	`INSERT INTO evidence_new VALUES (1, randomblob(16), randomblob(16), ?1, ?1, NULL, 1, randomblob(32), ?1)`,
	`INSERT INTO evidence_outbox SELECT column1, randomblob(16), randomblob(16), ?1, 1, ?1, 'metadata', ?1, ?1, 1, 1, randomblob(32), column2, 0, 1, 1, column3, ?1, ?1
		FROM (VALUES (2, 'pending', NULL), (3, 'in_flight', NULL), (4, 'delivered', 2), (5, 'failed', NULL), (6, 'poison', NULL))`,
	`UPDATE totals SET value = 1 WHERE name IN ('needs-review deliveries', 'pending deliveries') OR name LIKE '% evidence'`,
	`UPDATE totals SET value = iif(name = 'pending evidence', 2, 6) WHERE name IN ('pending evidence', 'evidence numbers')`,
}

// storeFile returns the path of a closed SQLite store in which the statements were run.
func storeFile(t *testing.T, statements ...string) string {
	t.Helper()
	st, err := testdb.Open(t.Context(), sqlite.Options{Dir: t.TempDir(), Key: wire.PublicKey{1}})
	testkit.NoError(t, err)
	testkit.NoError(t, st.Close())
	path := filepath.Join(st.Dir(), sqlite.FileName)
	db, err := sql.Open("sqlite", path)
	testkit.NoError(t, err)
	for _, query := range statements {
		if _, err := db.Exec(query, "a\x00b\xff\xc3 \\x00 \\ \x01\t\n é\uFFFD\U0010FFFF", "{\"a\": \"\xff \\u0000 \\\\ é\"}"); err != nil {
			t.Fatalf("%s: %v", query, err)
		}
	}
	testkit.NoError(t, db.Close())
	return path
}

func loadFile(t *testing.T, url, path string) {
	t.Helper()
	testkit.NoError(t, postgres.Exclusive(t.Context(), url, func(tr *postgres.Transfer) error { return tr.Load(t.Context(), path, nil) }))
}

func exportFile(t *testing.T, url string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), sqlite.FileName)
	testkit.NoError(t, postgres.Exclusive(t.Context(), url, func(tr *postgres.Transfer) error { return tr.Export(t.Context(), path, nil) }))
	return path
}

func TestSchemasHaveTheSameColumns(t *testing.T) {
	t.Parallel()
	url := pgtest.URL(t)
	loadFile(t, url, storeFile(t))
	c, err := pgx.Connect(t.Context(), url)
	testkit.NoError(t, err)
	defer c.Close(t.Context())
	rows, _ := c.Query(t.Context(), `SELECT table_name || '.' || column_name FROM information_schema.columns
		WHERE table_schema = 'agentmbx_relay' AND table_name NOT IN ('charged', 'writer', 'wakeups', 'entries') ORDER BY table_name, ordinal_position`)
	got, err := pgx.CollectRows(rows, pgx.RowTo[string])
	testkit.NoError(t, err)
	tables, err := sqlite.Tables()
	testkit.NoError(t, err)
	var want []string
	for _, table := range slices.DeleteFunc(tables, func(t dump.Table) bool { return t.Name == dump.Sequences }) {
		for _, column := range table.Columns {
			want = append(want, table.Name+"."+column)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("PostgreSQL has %v\nSQLite has %v", got, want)
	}
}

func TestEveryTableSurvivesARoundTrip(t *testing.T) {
	t.Parallel()
	url, full := pgtest.URL(t), storeFile(t, everyTable...)
	want := testdb.Rows(t, full)
	for table, rows := range want {
		if len(rows) == 0 {
			t.Errorf("add rows of table %s to everyTable", table)
		}
	}
	loadFile(t, url, full)
	testdb.WantRows(t, exportFile(t, url), want)

	// A load that fails leaves the rows and the sequences as they were.
	empty, failed := storeFile(t), errors.New("failed")
	err := postgres.Exclusive(t.Context(), url, func(tr *postgres.Transfer) error { return errors.Join(tr.Load(t.Context(), empty, nil), failed) })
	if !errors.Is(err, failed) {
		t.Fatalf("got %v; want %v", err, failed)
	}
	testdb.WantRows(t, exportFile(t, url), want)

	loadFile(t, url, empty)
	testdb.WantRows(t, exportFile(t, url), testdb.Rows(t, empty))
}

func TestCopyAndAccessMatchSQLite(t *testing.T) {
	t.Parallel()
	url, full := pgtest.URL(t), storeFile(t, everyTable...)
	loadFile(t, url, full)
	pg := pgtest.Open(t, postgres.Options{URL: url, Key: wire.PublicKey{1}})
	lite, err := testdb.Open(t.Context(), sqlite.Options{Dir: filepath.Dir(full)})
	testkit.NoError(t, err)
	defer lite.Close()

	for _, o := range []sqlite.CopyOptions{{Config: []byte("port: 1")}, {Redact: true}} {
		got, want := filepath.Join(t.TempDir(), "got.db"), filepath.Join(t.TempDir(), "want.db")
		testkit.NoError(t, lite.Copy(t.Context(), want, o))
		var reported int64
		o.Progress = func(done, _ int64) { reported = done }
		testkit.NoError(t, pg.Copy(t.Context(), got, o))
		data, err := os.ReadFile(got)
		testkit.NoError(t, err)
		if o.Redact && (len(data) > 1<<20 || bytes.Contains(data, []byte("held subject"))) {
			t.Errorf("a redacted copy of %d bytes has mail", len(data))
		}
		var seal sqlite.Checksum
		_, _ = seal.Write(data)
		if sealed, whole := seal.Verify(); !sealed || !whole || !o.Redact && reported < 8<<20 {
			t.Errorf("got sealed %v, whole %v, progress %d; want a valid checksum and at least 8 MiB", sealed, whole, reported)
		}
		// A replica of an earlier release verifies the backup, and refuses a later schema.
		f := testkit.Must(sqlite.OpenFile(got, ""))
		testkit.NoError(t, f.Close())
		if schema := f.Info().Schema; schema != 8 {
			t.Errorf("got a backup of schema %d; want 8", schema)
		}
		testkit.NoError(t, sqlite.Upgrade(got))
		testdb.WantRows(t, got, testdb.Rows(t, want))
		if err := pg.Copy(t.Context(), got, o); !errors.Is(err, os.ErrExist) {
			t.Errorf("copy to an existing file: got %v", err)
		}
	}

	want, err := lite.RevocationRecord(t.Context())
	testkit.NoError(t, err)
	got, err := pg.RevocationRecord(t.Context())
	if err != nil || !reflect.DeepEqual(got, want) || len(got.FormerKeys) != 1 {
		t.Errorf("access: got %+v, %v\nwant %+v", got, err, want)
	}
}

func TestCompareFindsAnyDifference(t *testing.T) {
	t.Parallel()
	url := pgtest.URL(t)
	const same = `UPDATE meta SET v = iif(k = 'epoch', 'e', 1) WHERE k NOT IN ('relay_pubkey', 'schema_version')`
	const deny = `INSERT INTO deny VALUES (1, 'f', NULL, 'r', '', 1, NULL)`
	loadFile(t, url, storeFile(t, same, deny))
	for change, table := range map[string]string{
		`SELECT 1`:                                    "",
		`UPDATE deny SET reason = 'R'`:                "deny",
		`UPDATE deny SET client_id = ''`:              "deny",
		`DELETE FROM deny`:                            "deny",
		`UPDATE sqlite_sequence SET seq = 2`:          "sqlite_sequence",
		`UPDATE meta SET v = x'65' WHERE k = 'epoch'`: "meta",
	} {
		path := storeFile(t, same, deny, change)
		err := postgres.Exclusive(t.Context(), url, func(tr *postgres.Transfer) error { _, err := tr.Compare(t.Context(), path, nil); return err })
		if (err == nil) != (table == "") || err != nil && !strings.Contains(err.Error(), "table "+table+" differs") {
			t.Errorf("%s: got %v; want a difference in table %q", change, err, table)
		}
	}
}
