package e2e

import (
	"database/sql"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const importAdvice = "agentmbx relay import FILE --store-dir NEW_FOLDER"

// holdDatabase runs statements on a database, and keeps it open until the test ends.
func holdDatabase(t *testing.T, path, statements string) *sql.DB {
	t.Helper()
	db := testkit.Must(sql.Open("sqlite", path))
	db.SetMaxOpenConns(1)
	t.Cleanup(func() { db.Close() })
	_, err := db.Exec(statements)
	testkit.NoError(t, err)
	return db
}

// describeFolder lists every entry with its mode, and every file's time and checksum. Another
// process reads the files, because closing them here would release the locks of holdDatabase.
func describeFolder(t *testing.T, dir string) string {
	t.Helper()
	text := runToEnd(t, exec.Command("find", dir, "-type", "f", "-exec", "cksum", "{}", "+")).out
	testkit.NoError(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info := testkit.Must(entry.Info())
		text += fmt.Sprintln(path, info.Mode())
		if !entry.IsDir() {
			text += fmt.Sprintln(path, info.ModTime())
		}
		return nil
	}))
	return strings.Join(slices.Sorted(strings.Lines(text)), "")
}

// copyWithoutLocks copies a folder as a crash would leave it, without the named files.
func copyWithoutLocks(t *testing.T, from string, without ...string) string {
	t.Helper()
	dir := t.TempDir()
	runToEnd(t, exec.Command("cp", "-R", from+"/.", dir)).want(t, 0, "")
	for _, name := range without {
		testkit.NoError(t, os.Remove(filepath.Join(dir, name)))
	}
	return dir
}

// runningTSRelay returns the folder of a TypeScript relay that has its store and its lock open.
func runningTSRelay(t *testing.T) string {
	dir := tsRelay(t)
	holdDatabase(t, dir+"/relay.db", "PRAGMA journal_mode = WAL; UPDATE meta SET v = v || '0' WHERE k = 'epoch'")
	holdDatabase(t, dir+"/relay.lock", "PRAGMA journal_mode = MEMORY; BEGIN EXCLUSIVE")
	return dir
}

// youngTSRelay is like runningTSRelay before the first checkpoint, when only the WAL has tables.
func youngTSRelay(t *testing.T) string {
	dir := tsRelay(t)
	var schema string
	old := holdDatabase(t, dir+"/relay.db", "SELECT 1")
	testkit.NoError(t, old.QueryRow("SELECT group_concat(sql, ';') FROM sqlite_schema WHERE name NOT LIKE 'sqlite%'").Scan(&schema), old.Close(), os.Remove(dir+"/relay.db"))
	holdDatabase(t, dir+"/relay.db", "PRAGMA journal_mode = WAL; "+schema)
	return dir
}

// importedRelay returns the folder of a stopped relay that has the TypeScript fixture's key.
func importedRelay(t *testing.T) string {
	dir := filepath.Join(t.TempDir(), "data")
	runOnFolder(t, dir, nil, "import "+tsRelay(t)+"/relay.db").want(t, 0, "")
	return dir
}

func runOnFolder(t *testing.T, dir string, env []string, line string) commandResult {
	t.Helper()
	env = append([]string{"MBX_RELAY_DIR=" + dir, "MBX_RELAY_BIND=127.0.0.1", "MBX_RELAY_PORT=0", "TMPDIR=" + t.TempDir()}, env...)
	return runProgram(t, env, append([]string{"relay"}, strings.Fields(line)...)...)
}

//test:slow
func TestRefusedFolderStaysUnchanged(t *testing.T) {
	t.Parallel()
	const newSchema = "UPDATE meta SET v = 99 WHERE k = 'schema_version'"
	tests := []struct {
		name   string
		folder func(*testing.T) string
		says   string
	}{
		{"a stopped TypeScript relay", func(t *testing.T) string {
			dir := tsRelay(t, "PRAGMA journal_mode = WAL")
			testkit.NoError(t, holdDatabase(t, dir+"/relay.lock", "CREATE TABLE t (x); DROP TABLE t").Close())
			return dir
		}, importAdvice},
		{"a running TypeScript relay", runningTSRelay, importAdvice},
		{"a killed TypeScript relay", func(t *testing.T) string { return copyWithoutLocks(t, runningTSRelay(t)) }, importAdvice},
		{"a young TypeScript relay", youngTSRelay, importAdvice},
		{"a copy of a young one", func(t *testing.T) string { return copyWithoutLocks(t, youngTSRelay(t), "relay.db-shm") }, importAdvice},
		{"another program's database", func(t *testing.T) string {
			dir := copyWithoutLocks(t, tsRelay(t), "relay.db")
			testkit.NoError(t, holdDatabase(t, dir+"/relay.db", "PRAGMA journal_mode = WAL; CREATE TABLE notes (x)").Close())
			writeFile(t, dir+"/relay.lock", "4711\n")
			return dir
		}, "another program's database"},
		{"another program's database in its WAL", func(t *testing.T) string {
			dir := copyWithoutLocks(t, tsRelay(t), "relay.db")
			holdDatabase(t, dir+"/relay.db", "PRAGMA journal_mode = WAL; CREATE TABLE notes (x)")
			return copyWithoutLocks(t, dir)
		}, "another program's database"},
		{"a newer store", func(t *testing.T) string {
			dir := importedRelay(t)
			testkit.NoError(t, holdDatabase(t, dir+"/relay.db", "PRAGMA journal_mode = WAL; "+newSchema).Close())
			return dir
		}, "written by a newer agentmbx"},
		{"a newer store after a crash", func(t *testing.T) string {
			dir := importedRelay(t)
			holdDatabase(t, dir+"/relay.db", "PRAGMA journal_mode = WAL; "+newSchema)
			return copyWithoutLocks(t, dir)
		}, "written by a newer agentmbx"},
	}
	backup := filepath.Join(t.TempDir(), "backup.db")
	runOnFolder(t, importedRelay(t), nil, "backup "+backup).want(t, 0, "")
	taken := testkit.Must(net.Listen("tcp", "127.0.0.1:0")) // ends a start that has accepted the folder
	t.Cleanup(func() { taken.Close() })
	port := fmt.Sprint("MBX_RELAY_PORT=", taken.Addr().(*net.TCPAddr).Port)
	alerts := `MBX_ALERTS={"channels":{"ops":{"type":"webhook","url":"http://127.0.0.1:` + quietPort(t) + `/hook"}}}`
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			dir := tt.folder(t)
			for _, name := range []string{".", "relay.db", "relay.key"} { // a relay would make these private
				testkit.NoError(t, os.Chmod(filepath.Join(dir, name), 0o755))
			}
			before := describeFolder(t, dir)
			check := func(says, line string, env ...string) {
				t.Helper()
				got := runOnFolder(t, dir, append(env, port), line)
				if got.code == 0 || !strings.Contains(got.out+got.errw, says) {
					t.Errorf("%s %s: got %+v; want a refusal with %q", env, line, got, says)
				}
				after := describeFolder(t, dir)
				if after != before {
					t.Errorf("%s %s changed the folder from\n%sto\n%s", env, line, before, after)
				}
				before = after
			}
			for _, line := range []string{
				"serve", "status", "log", "backup", "backup " + t.TempDir() + "/new.db", "backups", "backups prune --dry-run", "drill",
				"restore " + backup + " --yes", "restore " + backup + " --dry-run", "rotate-epoch --reason test", "rekey --reason test --dry-run",
				"admin hosts list", "admin tokens create owner", "config check", "init --public-url https://relay.example",
			} {
				check(tt.says, line)
			}
			check(tt.says, "serve", alerts)
			check(tt.says, "serve", "MBX_RELAY_RESTORE_FROM="+backup)
			check("", "import "+tsRelay(t)+"/relay.db")
			if tt.says != "another program's database" { // which may be a store with a damaged header
				check(tt.says, "restore "+backup+" --yes --force")
				check(tt.says, "serve", "MBX_RELAY_RESTORE_FROM="+backup, "MBX_RELAY_RESTORE_FORCE=1")
			}
		})
	}
}

func TestRestoreLeavesAnotherRelaysStoreUnchanged(t *testing.T) {
	t.Parallel()
	from, dir, backup := importedRelay(t), t.TempDir(), filepath.Join(t.TempDir(), "backup.db")
	runOnFolder(t, from, nil, "backup "+backup).want(t, 0, "")
	serve(t, dir).Kill()
	runOnFolder(t, dir, nil, "log").want(t, 0, "") // recovers the store
	before := describeFolder(t, dir)
	runOnFolder(t, dir, []string{"MBX_RELAY_KEY=" + readFile(t, from+"/relay.key")}, "restore "+backup+" --yes").want(t, cmdutil.CodeRefused, "another relay key")
	testkit.Equal(t, "the folder", describeFolder(t, dir), before)
}

func TestTypeScriptBackupLeadsToTheImport(t *testing.T) {
	t.Parallel()
	own := importedRelay(t)
	key := []string{"MBX_RELAY_KEY=" + readFile(t, own+"/relay.key")}
	check := func(what string, got commandResult) {
		t.Helper()
		if text := got.out + got.errw; got.code == 0 || !strings.Contains(text, importAdvice) || strings.Contains(text, "good backup") {
			t.Errorf("%s: got %+v; want a refusal that names the import, and no verdict of a bad backup", what, got)
		}
	}
	backup := tsRelay(t) + "/relay.db"
	for _, file := range []string{backup, runningTSRelay(t) + "/relay.db"} {
		before := describeFolder(t, filepath.Dir(file))
		for _, dir := range []string{own, t.TempDir()} {
			for _, line := range []string{"verify " + file, "drill " + file, "restore " + file + " --yes"} {
				check(line, runOnFolder(t, dir, key, line))
			}
			check("a start", runOnFolder(t, dir, append(key, "MBX_RELAY_RESTORE_FROM="+file), "serve"))
		}
		testkit.Equal(t, "the file's folder", describeFolder(t, filepath.Dir(file)), before)
	}
	r := newUploadRelay(t)
	check("an uploaded drill", r.remote("drill", backup, "--upload"))
	check("an uploaded restore", r.remote("restore", backup, "--upload", "--restart", "--yes"))
	check("a live restore", r.local("restore", backup, "--restart", "--yes"))
}
