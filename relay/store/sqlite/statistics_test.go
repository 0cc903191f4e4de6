package sqlite

import (
	"bytes"
	"errors"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// analyzeScript leaves the statistics tables of every version of SQLite.
const analyzeScript = `ANALYZE; PRAGMA writable_schema = on;
	CREATE TABLE sqlite_stat2(tbl,idx,sampleno,sample);
	CREATE TABLE sqlite_stat3(tbl,idx,neq,nlt,ndlt,sample);
	INSERT INTO sqlite_stat4 VALUES ('items', 'gone', '1', '1', '1', 'sample-of-a-deleted-row')`

func runScriptOn(t *testing.T, path, script string) {
	t.Helper()
	testkit.NoError(t, dbfile.With(path, nil, func(c *tables.Conn) error { return c.Run(script) }))
}

func wantNoStatistics(t *testing.T, path string) {
	t.Helper()
	f := openFile(t, path)
	testkit.NoError(t, f.Check(t.Context()))
	n, err := f.db.Conn.Int("SELECT count(*) FROM sqlite_schema WHERE name LIKE 'sqlite_stat%'")
	testkit.NoError(t, err)
	testkit.Equal(t, "statistics tables", n, 0)
}

func TestStatisticsAreNoDamage(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, testOptions(restoreDump(t, "testdata/schema_008.sql")))
	contentsOf := func(path string) Contents {
		c, err := openFile(t, path).Contents(t.Context(), ContentsOptions{Wires: true})
		testkit.NoError(t, err)
		return c
	}
	want := contentsOf(mustCopy(t, s, CopyOptions{}))
	analyzed := mustCopy(t, s, CopyOptions{})
	runScriptOn(t, analyzed, analyzeScript)
	runScriptOn(t, s.path, analyzeScript)
	testkit.NoError(t, s.Check(t.Context()))
	full, redacted := mustCopy(t, s, CopyOptions{}), mustCopy(t, s, CopyOptions{Redact: true})
	for _, path := range []string{analyzed, full} {
		if got := contentsOf(path); !reflect.DeepEqual(got, want) {
			t.Errorf("got contents %+v; want %+v", got, want)
		}
	}
	for _, path := range []string{full, redacted} {
		wantNoStatistics(t, path)
		testkit.Equal(t, "samples in a copy", bytes.Count(readFile(t, path), []byte("sample-of-a-deleted-row")), 0)
	}
	restored, _ := mustRenew(t, analyzed, "", RestoreOptions{})
	testkit.NoError(t, restored.Check(t.Context()))
}

// The previous release would refuse to restore a copy with statistics.
func TestUpgradeDropsStatistics(t *testing.T) {
	t.Parallel()
	for _, dump := range releasedSchemas(t) {
		dir := restoreDump(t, dump)
		runScriptOn(t, filepath.Join(dir, FileName), analyzeScript)
		testkit.NoError(t, mustOpen(t, testOptions(dir)).Check(t.Context()))
		copies, err := filepath.Glob(filepath.Join(dir, UpgradeCopyPrefix+"*"))
		if err != nil || len(copies) != 1 {
			t.Fatalf("%s: got copies %q, %v; want one", dump, copies, err)
		}
		wantNoStatistics(t, copies[0])
	}
}

func TestDifferingObjectsAreNamed(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, testOptions(t.TempDir()))
	for _, tt := range []struct{ script, want string }{
		{"ANALYZE; CREATE INDEX mine ON items (seq)", `: unexpected index "mine":`},
		{"CREATE TABLE sqlitexstat1 (a); DROP INDEX job_runs_job", `unexpected table "sqlitexstat1", missing index "job_runs_job"`},
		{"ALTER TABLE ops ADD COLUMN note TEXT", `changed table "ops"`},
		{"DROP TRIGGER dedup_deleted", `missing trigger "dedup_deleted"`},
		{"DROP TABLE meta", `missing table "meta"`},
		{"PRAGMA writable_schema = on; CREATE VIEW sqlite_stat2 AS SELECT 1", `unexpected view "sqlite_stat2"`},
		{"PRAGMA writable_schema = on; CREATE TABLE sqlite_stat1(tbl,idx,stat AS (1))", `unexpected table "sqlite_stat1"`},
	} {
		path := mustCopy(t, s, CopyOptions{})
		runScriptOn(t, path, tt.script)
		if _, err := OpenFile(path, ""); !errors.Is(err, store.ErrNotAStore) || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v; want ErrNotAStore with %s", tt.script, err, tt.want)
		}
	}
}
