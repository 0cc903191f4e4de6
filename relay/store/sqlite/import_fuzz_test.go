package sqlite

import (
	"database/sql"
	"errors"
	"path/filepath"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// FuzzImportRow puts an arbitrary value into one column of a source row. The import must
// either fail with a known error and leave no files, or produce a store that passes Check.
func FuzzImportRow(f *testing.F) {
	c, err := dbfile.OpenImmutable(filepath.Join(fixtureDir, "relay.db"))
	if err != nil {
		f.Fatal(err)
	}
	columns, err := c.Collect(func(r tables.Row) [2]string { return [2]string{r.Text(0), r.Text(1)} },
		"SELECT s.name, c.name FROM sqlite_schema s, pragma_table_info(s.name) c WHERE s.type = 'table' AND s.name NOT LIKE 'sqlite_%' ORDER BY 1, 2")
	if err := errors.Join(err, c.Close()); err != nil || len(columns) == 0 {
		f.Fatalf("got %d columns, %v; want those of the fixture", len(columns), err)
	}
	texts := []string{"", "\x00\xff", "GRSk+RixrMyVG2FtIphVfZFE9hSj/TODWe1qALH5PK8=", "[[[[", "2026-02-30T00:00:00.000Z"}
	for n := range columns {
		f.Add(uint8(n), uint8(n/2), texts[n%len(texts)], int64(n-20))
	}
	f.Fuzz(func(t *testing.T, column, kind uint8, text string, number int64) {
		if len(text) > 1<<16 {
			return
		}
		at := columns[int(column)%len(columns)]
		var value any
		switch kind % 5 {
		case 0:
			value = text
		case 1:
			value = []byte(text)
		case 2:
			value = number
		case 3:
			value = float64(number) / 3
		}
		file, dir := newTSStore(t), t.TempDir()
		db, err := sql.Open("sqlite", file)
		if err != nil {
			t.Fatal(err)
		}
		_, err = db.Exec("UPDATE "+at[0]+" SET "+at[1]+" = ? WHERE rowid = (SELECT max(rowid) FROM "+at[0]+")", value)
		if e := db.Close(); err != nil || e != nil {
			return // the source's own constraints reject the value
		}
		_, err = importInto(t, importOptions(t, file, dir))
		if err != nil {
			if !errors.Is(err, store.ErrNotImportable) && !errors.Is(err, store.ErrOtherKey) && !errors.Is(err, store.ErrInUse) && !errors.Is(err, store.ErrNewerSchema) {
				t.Errorf("%v = %#v: got %v; want a refusal", at, value, err)
			}
			wantOnly(t, dir, "relay.lock")
			return
		}
		s, err := OpenFile(filepath.Join(dir, FileName), "")
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(s.Check(t.Context()), s.Close()); err != nil {
			t.Errorf("%v = %#v: %v", at, value, err)
		}
	})
}
