package testdb

import (
	"crypto/sha256"
	"database/sql"
	"fmt"
	"net/url"
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// Rows returns the sorted rows of every table in a closed SQLite file, by table name. It
// shares no code with the store, so that tests can check copies independently. It omits
// the prefixes by which SQLite finds dedup rows, because other backends do not copy them.
func Rows(t testing.TB, path string) map[string][]string {
	t.Helper()
	db, err := sql.Open("sqlite", (&url.URL{Scheme: "file", Path: path, RawQuery: "mode=ro&immutable=1"}).String())
	testkit.NoError(t, err)
	defer db.Close()
	tables := map[string][]string{}
	for _, row := range query(t, db, "SELECT name FROM sqlite_schema WHERE type = 'table' AND name <> 'dedup_prefixes'") {
		name := row[0].(string)
		from := "* FROM " + name
		switch name {
		case "dedup":
			from = "sender_pubkey, item_id, target_pubkey, wire_hash, seq, accepted_at, dropped, outcome, dropped_at FROM dedup"
		case "published_rotations":
			from = "rowid, " + from
		case "sqlite_sequence": // a zero is the same as no row
			from += " WHERE seq > 0"
		}
		tables[name] = nil
		for _, values := range query(t, db, "SELECT "+from) {
			for i, v := range values {
				if b, ok := v.([]byte); ok {
					values[i] = fmt.Sprintf("blob of %d bytes, %x", len(b), sha256.Sum256(b))
				}
			}
			tables[name] = append(tables[name], fmt.Sprintf("%#v", values))
		}
		slices.Sort(tables[name])
	}
	return tables
}

// WantRows fails the test unless the file has exactly the tables and [Rows] in want.
func WantRows(t testing.TB, path string, want map[string][]string) {
	t.Helper()
	got := Rows(t, path)
	if len(got) != len(want) {
		t.Errorf("got %d tables; want %d", len(got), len(want))
	}
	for name := range want {
		if !slices.Equal(got[name], want[name]) {
			t.Errorf("table %s:\ngot  %s\nwant %s", name, got[name], want[name])
		}
	}
}

func query(t testing.TB, db *sql.DB, text string) (list [][]any) {
	t.Helper()
	rows, err := db.Query(text)
	testkit.NoError(t, err)
	defer rows.Close()
	columns, err := rows.Columns()
	for err == nil && rows.Next() {
		values, targets := make([]any, len(columns)), make([]any, len(columns))
		for i := range values {
			targets[i] = &values[i]
		}
		err = rows.Scan(targets...)
		list = append(list, values)
	}
	if err != nil || rows.Err() != nil {
		t.Fatal(err, rows.Err())
	}
	return list
}
