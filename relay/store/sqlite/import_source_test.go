package sqlite

import (
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const (
	tsChild  = "MBX_TS_CHILD"     // path of a TypeScript relay's store to hold open
	impChild = "MBX_IMPORT_CHILD" // file|dir|step to be killed at
)

// TestTypeScriptRelayChild is a helper process that imitates a running relay. It writes to
// its WAL and keeps the store open until it is killed.
//
//test:child
func TestTypeScriptRelayChild(t *testing.T) {
	file := os.Getenv(tsChild)
	if file == "" {
		t.Skip("a child of TestImportWithAWAL")
	}
	db, err := sql.Open("sqlite", "file:"+file+"?_pragma=journal_mode(wal)&_pragma=synchronous(full)")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := db.Exec("UPDATE acked SET acked_through = 1795161602000; DELETE FROM items WHERE seq = 1795161602000"); err != nil {
		t.Fatal(err)
	}
	testkit.WaitForKill("open")
}

// startHelper runs a helper test in a child process and waits until it prints line.
func startHelper(t *testing.T, test, line string, env ...string) *testkit.Child {
	t.Helper()
	cmd := testkit.Command(env...)
	cmd.Args = append(cmd.Args, "-test.run=^"+test+"$")
	child := testkit.StartChild(t, cmd)
	child.WaitForLine(line)
	return child
}

// A running relay's store is refused even with --force. A killed relay's store is read with
// its WAL, and none of its files change.
func TestImportWithAWAL(t *testing.T) {
	t.Parallel()
	file, dir := newTSStore(t), t.TempDir()
	running := startHelper(t, "TestTypeScriptRelayChild", "open", tsChild+"="+file)
	o := importOptions(t, file, dir)
	o.Force = true
	if _, err := importInto(t, o); !errors.Is(err, store.ErrInUse) || !strings.Contains(err.Error(), "stop that relay first") {
		t.Errorf("got %v; want ErrInUse, and what to do", err)
	}
	wantOnly(t, dir, "relay.lock")
	running.KillAndWait()
	before := map[string]string{}
	for _, name := range dirEntries(t, filepath.Dir(file)) {
		before[name] = string(readFile(t, filepath.Join(filepath.Dir(file), name)))
	}
	if before["relay.db-wal"] == "" {
		t.Fatal("the killed relay left no log")
	}
	o.Force = false
	if result, err := PreviewImport(t.Context(), o); err != nil || result.Items != 5 {
		t.Errorf("preview: got %d items, %v; want 5", result.Items, err)
	}
	link := filepath.Join(t.TempDir(), "link.db")
	if err := os.Symlink(file, link); err != nil {
		t.Fatal(err)
	}
	o.File = link // the WAL is beside the file, not the link
	result, err := importInto(t, o)
	if err != nil || result.Items != 5 {
		t.Fatalf("got %d items, %v; want 5", result.Items, err)
	}
	wantOnly(t, dir, "relay.db", "relay.lock")
	for _, name := range dirEntries(t, filepath.Dir(file)) {
		if string(readFile(t, filepath.Join(filepath.Dir(file), name))) != before[name] {
			t.Errorf("%s was changed", name)
		}
		delete(before, name)
	}
	if len(before) > 0 {
		t.Errorf("gone from beside the source: %v", before)
	}
}

// A WAL-mode store that was closed cleanly is read in place, without creating files beside it.
func TestImportOfAStoreThatWasClosed(t *testing.T) {
	t.Parallel()
	file, dir := newTSStore(t, "PRAGMA journal_mode = wal", "DELETE FROM items WHERE seq = 1795161602000"), t.TempDir()
	result, err := importInto(t, importOptions(t, file, dir))
	if err != nil || result.Items != 5 {
		t.Fatalf("got %d items, %v; want 5", result.Items, err)
	}
	wantOnly(t, filepath.Dir(file), "relay.db")
}

// importSteps are the steps at which an import is killed.
var importSteps = []string{"source copied", "begun", "first item", "rows copied", "committed", "checked", "synced", "before rename", "renamed"}

// TestImportChild is a helper process that imports and waits at a given step to be killed.
//
//test:child
func TestImportChild(t *testing.T) {
	file, rest, ok := strings.Cut(os.Getenv(impChild), "|")
	if !ok {
		t.Skip("a child of TestCrashImport")
	}
	dir, stop, _ := strings.Cut(rest, "|")
	o := importOptions(t, file, dir)
	o.step = func(name string) {
		if name == stop {
			testkit.WaitForKill("at the step")
		}
	}
	_, err := importInto(t, o)
	fmt.Println("ended", err)
}

// TestCrashImport kills an import at each step. The store must be absent or complete, and
// the next import must remove the leftovers. Until then, Open must refuse the folder.
//
//test:slow crash
func TestCrashImport(t *testing.T) {
	if testing.Short() {
		t.Skip("long kill run: see make torture")
	}
	t.Parallel()
	for range tortureRounds(t) {
		file := newTSStore(t)
		startHelper(t, "TestTypeScriptRelayChild", "open", tsChild+"="+file).KillAndWait() // leaves a WAL, which must be copied too
		for _, step := range importSteps {
			dir := t.TempDir()
			startHelper(t, "TestImportChild", "at the step", impChild+"="+file+"|"+dir+"|"+step).KillAndWait()
			exists, err := Exists(dir)
			if err != nil || exists != (step == "renamed") {
				t.Errorf("killed at %q: a store is there: %t, %v", step, exists, err)
			}
			if !exists {
				if _, err := importInto(t, importOptions(t, file, dir)); err != nil {
					t.Errorf("killed at %q: the next import: %v", step, err)
				}
				wantOnly(t, dir, "relay.db", "relay.lock")
			}
			o := testOptions(dir)
			o.Key = fixtureKey(t)
			s := mustOpen(t, o)
			if err := s.View(t.Context(), func(r store.Reader) error {
				totals, err := r.Totals()
				if totals.Items != 5 {
					t.Errorf("killed at %q: got %d items; want 5", step, totals.Items)
				}
				return err
			}); err != nil {
				t.Error(err)
			}
			checkedClose(t, s)
			wantOnly(t, dir, "relay.db", "relay.lock", "reserve")
		}
		// Open must neither create an empty store nor remove the interrupted import's files.
		dir := t.TempDir()
		startHelper(t, "TestImportChild", "at the step", impChild+"="+file+"|"+dir+"|rows copied").KillAndWait()
		if s, err := Open(t.Context(), testOptions(dir)); !errors.Is(err, ErrInterrupted) {
			t.Errorf("got %v, %v; want ErrInterrupted", s, err)
		}
		wantOnly(t, dir, importPartialName, importSourceName, "relay.lock")
	}
}

// tortureRounds returns how many times to kill a process at each step.
func tortureRounds(t *testing.T) int {
	n := 2
	if v := os.Getenv("MBX_TORTURE_ROUNDS"); v != "" {
		if _, err := fmt.Sscan(v, &n); err != nil {
			t.Fatal(err)
		}
	}
	return n
}
