package restore

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// stagedRig is a restore beside an open store, which has been previewed.
type stagedRig struct {
	t    *testing.T
	o    testOptions
	work []string // the steps and stages of progress since the last call
}

func previewBeside(t *testing.T, dir, file string) *stagedRig {
	r := &stagedRig{t: t, o: besideStore(t, dir, file)}
	r.o.Checked = new(backup.CheckCache)
	r.o.Progress = func(stage string, _, _ int64) { r.work = append(r.work, stage) }
	r.o.onStep = func(step string, _ bool) error { r.work = append(r.work, step); return nil }
	testkit.Must(previewRestore(t.Context(), r.o))
	return r
}

func (r *stagedRig) prepare() (*preparedJob, error) {
	r.work = nil
	return r.o.prepare(r.t.Context())
}

// finish closes the store, calls meanwhile and finishes p.
func (r *stagedRig) finish(p *preparedJob, meanwhile func()) (Receipt, error) {
	r.work = nil
	testkit.NoError(r.t, r.o.Serving.Close())
	meanwhile()
	lock := testkit.Must(sqlite.AcquireLock(r.t.Context(), r.o.StoreDir, 0, nil))
	defer func() { testkit.NoError(r.t, errors.Join(p.discard(), lock.Release())) }()
	return p.finish(r.t.Context(), lock)
}

func (r *stagedRig) did(work string) bool { return slices.Contains(r.work, work) }

func (r *stagedRig) hasWorkFolder() bool {
	return slices.Contains(backuptest.NamesIn(r.t, r.o.StoreDir), workFolder)
}

func TestStagedRestoreVerifiesOnceAndMergesUpToTheClose(t *testing.T) {
	t.Parallel()
	dir, file := storeWithNewerChanges(t)
	r := previewBeside(t, dir, file)
	testkit.Equal(t, "the preview read the rows", r.did("items"), true)
	p := testkit.Must(r.prepare())
	testkit.Equal(t, "the preparation read the rows", r.did("items"), false)
	testkit.Equal(t, "the preparation copied the backup", r.did("copy"), true)

	beta := backuptest.Key("beta").Public()
	backuptest.PutItem(t, r.o.Serving, beta, "late", 500)
	backuptest.Update(t, r.o.Serving, func(tx store.Tx) error {
		_, err := tx.Revoke(beta, backuptest.Day0.Add(2*time.Hour))
		return err
	})
	var want storeState
	receipt := testkit.Must(r.finish(p, func() {
		want = stateAfterRestore(t, dir, file)
		testkit.NoError(t, os.Remove(file)) // the rest must not read it
	}))
	testkit.Equal(t, "the contents", readState(t, dir).contents, want.contents)
	testkit.Equal(t, "the merged revocations", receipt.Carried.Revocations, 2)
	testkit.Equal(t, "the merged mail", receipt.Carried.Mail, 2)
	testkit.Equal(t, "the work folder remains", r.hasWorkFolder(), false)
	testkit.Must(restoreInto(t, dir, receipt.Rollback, nil))
}

func TestPrepareFindsDamageAfterThePreview(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name   string
		want   error
		damage func(t *testing.T, db, file string)
	}{
		{"a bit of the backup", backup.ErrBad, func(t *testing.T, _, file string) { backuptest.Flip(t, file, backuptest.UnusedOffset(t, file), 1) }},
		{"a bit of a backup without a manifest", backup.ErrBad, func(t *testing.T, _, file string) {
			backuptest.Flip(t, file, backuptest.UnusedOffset(t, file), 1)
			testkit.NoError(t, os.Remove(file+".json"))
		}},
		{"the manifest's digest", backup.ErrBad, func(t *testing.T, _, file string) {
			m := testkit.Must(backup.ReadManifest(file))
			m.Contents = strings.Repeat("0", 64)
			backuptest.WriteFile(t, file+".json", testkit.Must(json.Marshal(m)))
		}},
		{"a WAL beside the backup", backup.ErrBad, func(t *testing.T, _, file string) { backuptest.WriteFile(t, file+"-wal", []byte("log")) }},
		{"the store's dedup tables", backup.ErrRefused, func(t *testing.T, db, _ string) { backuptest.ExecSQL(t, db, strayPrefix) }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir, file := storeWithNewerChanges(t)
			r := previewBeside(t, dir, file)
			tt.damage(t, filepath.Join(dir, sqlite.FileName), file)
			if _, err := r.prepare(); !errors.Is(err, tt.want) || r.hasWorkFolder() {
				t.Errorf("got %v and %q; want %v and no work folder", err, backuptest.NamesIn(t, dir), tt.want)
			}
		})
	}
}

// strayPrefix is damage that only a full check finds.
const strayPrefix = "INSERT INTO dedup_prefixes VALUES (1, 'stray')"

func TestFinishFindsDamageOfTheStore(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(t *testing.T, dir, db string){
		"a merged table": func(t *testing.T, _, db string) { backuptest.ExecSQL(t, db, "UPDATE enrolments SET host_fp = 'wrong'") },
		"another file in its place": func(t *testing.T, _, db string) {
			backuptest.WriteFile(t, db+".new", backuptest.ReadFile(t, db))
			testkit.NoError(t, os.Rename(db+".new", db))
			backuptest.ExecSQL(t, db, strayPrefix)
		},
		"after another command": func(t *testing.T, dir, db string) {
			testkit.NoError(t, Sweep(dir))
			backuptest.ExecSQL(t, db, strayPrefix)
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir, file := storeWithNewerChanges(t)
			r := previewBeside(t, dir, file)
			_, err := r.finish(testkit.Must(r.prepare()), func() { damage(t, dir, filepath.Join(dir, sqlite.FileName)) })
			if !errors.Is(err, backup.ErrRefused) || r.hasWorkFolder() {
				t.Errorf("got %v and %q; want a refusal and no work folder", err, backuptest.NamesIn(t, dir))
			}
		})
	}
}

func TestFinishReplacesACopyThatHasChanged(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(t *testing.T, dir, copy string){
		"a flipped bit": func(t *testing.T, _, copy string) {
			backuptest.Flip(t, copy, backuptest.Find(t, copy, "item-30 item-30 item-30 item-30"), 1)
		},
		"removed": func(t *testing.T, _, copy string) { testkit.NoError(t, os.Remove(copy)) },
		"swept":   func(t *testing.T, dir, _ string) { testkit.NoError(t, Sweep(dir)) },
	} {
		t.Run(name, func(t *testing.T) {
			dir, file := storeWithNewerChanges(t)
			want := stateAfterRestore(t, dir, file)
			r := previewBeside(t, dir, file)
			testkit.Must(r.finish(testkit.Must(r.prepare()), func() { change(t, dir, filepath.Join(dir, workFolder, sqlite.FileName)) }))
			report := testkit.Must(backup.Verify(t.Context(), filepath.Join(dir, sqlite.FileName), backup.VerifyOptions{}))
			testkit.NoError(t, report.Err())
			testkit.Equal(t, "the contents", report.Contents, want.contents)
		})
	}
}

func TestDiscardRemovesOnlyItsOwnWorkFolder(t *testing.T) {
	t.Parallel()
	dir, file := storeWithNewerChanges(t)
	r := previewBeside(t, dir, file)
	first := testkit.Must(r.prepare())
	second := testkit.Must(r.prepare())
	testkit.NoError(t, first.discard())
	testkit.Equal(t, "the second's folder remains", r.hasWorkFolder(), true)
	testkit.NoError(t, second.discard())
	testkit.Equal(t, "a folder remains", r.hasWorkFolder(), false)
}

// A verification cannot find these, because it opens the file read-only.
func TestRestoreRefusesDedupRowsThatViolateAConstraint(t *testing.T) {
	t.Parallel()
	_, good := storeWithNewerChanges(t)
	for _, change := range []string{"sender_pubkey = x'00'", "target_pubkey = x'00'", "wire_hash = x'00'", "outcome = 'other'"} {
		file := filepath.Join(t.TempDir(), "backup.db")
		backuptest.WriteFile(t, file, backuptest.ReadFile(t, good))
		backuptest.ExecSQL(t, file, `PRAGMA user_version = 0; PRAGMA ignore_check_constraints = on;
			INSERT INTO dedup (sender_pubkey, item_id, target_pubkey, wire_hash, seq, accepted_at) VALUES (zeroblob(32), 'odd', zeroblob(32), zeroblob(32), 1, 1);
			UPDATE dedup SET `+change+` WHERE item_id = 'odd'`)
		if _, err := restoreInto(t, t.TempDir(), file, nil); !sqlite.Damaged(err) {
			t.Errorf("%s: got %v; want damage", change, err)
		}
	}
}

// The check during the outage must find whatever a full check finds outside the dedup tables.
//
//test:slow
func TestRecheckFindsEachDamagedPageOutsideDedup(t *testing.T) {
	t.Parallel()
	whole, path := manyRefusals(t).db, filepath.Join(t.TempDir(), sqlite.FileName)
	backuptest.WriteFile(t, path, whole)
	var dedupPages string
	db := testkit.Must(sql.Open("sqlite", path))
	err := db.QueryRow("SELECT group_concat(pageno, ' ') FROM dbstat WHERE name LIKE 'dedup%'").Scan(&dedupPages)
	testkit.NoError(t, errors.Join(err, db.Close()))
	found := 0
	for page := 1; page <= len(whole)/pageBytes; page++ {
		if slices.Contains(strings.Fields(dedupPages), strconv.Itoa(page)) {
			continue
		}
		damaged := slices.Clone(whole)
		clear(damaged[(page-1)*pageBytes : page*pageBytes])
		backuptest.WriteFile(t, path, damaged)
		f, err := sqlite.OpenFile(path, "")
		if sqlite.Damaged(err) {
			continue
		}
		testkit.NoError(t, err)
		want, got := f.Check(t.Context()), f.RecheckWhile(t.Context(), func(context.Context) {})
		testkit.NoError(t, f.Close())
		if sqlite.Damaged(got) != sqlite.Damaged(want) {
			t.Errorf("page %d: got %v; want %v", page, got, want)
		} else if got != nil {
			found++
		}
	}
	if found < 50 {
		t.Errorf("got %d damaged pages; want one for each table and index", found)
	}
}
