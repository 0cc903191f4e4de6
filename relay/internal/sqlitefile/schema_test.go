package sqlitefile

import (
	"errors"
	"path/filepath"
	"testing"
)

// The statistics of ANALYZE make neither a sink's file nor an outbox another program's.
func TestMigrateAfterAnalyze(t *testing.T) {
	path := filepath.Join(t.TempDir(), "evidence.db")
	if _, err := Create(path); err != nil {
		t.Fatal(err)
	}
	db, err := Open(path, "rw")
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if _, err := db.ExecContext(t.Context(), "CREATE TABLE projected (id TEXT PRIMARY KEY); INSERT INTO projected VALUES ('a'); ANALYZE"); err != nil {
		t.Fatal(err)
	}
	schema := Evidence(errors.New("another program's database"))
	for from := range 2 {
		if err := schema.Migrate(t.Context(), db, func(version int) (string, error) { return schema.Stamp(version + 1), nil }); err != nil {
			t.Fatalf("from schema %d: %v", from, err)
		}
	}
}
