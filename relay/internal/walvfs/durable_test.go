package walvfs

import (
	"bytes"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	sqlite3 "modernc.org/sqlite/lib"
)

// process is one connection with its own guards, as a separate process has.
type process struct {
	guards  []*Guard
	guard   *Guard
	db      *sql.DB
	reading bool
}

func (p *process) act(fn func()) {
	guards, p.guards = p.guards, guards
	defer func() { guards, p.guards = p.guards, guards }()
	fn()
}

func (p *process) start(t *testing.T, path, vfs string) {
	p.act(func() {
		var err error
		if p.guard, err = Watch(path); err != nil {
			t.Fatal(err)
		}
		if p.db, err = sql.Open("sqlite", "file:"+path+"?_pragma=synchronous(full)&_pragma=wal_autocheckpoint(40)&vfs="+vfs); err != nil {
			t.Fatal(err)
		}
		p.db.SetMaxOpenConns(1)
	})
}

func (p *process) exec(query string, args ...any) (err error) {
	p.act(func() { _, err = p.db.Exec(query, args...) })
	return err
}

func (p *process) stop() (err error) {
	if p.db != nil {
		p.act(func() { err = errors.Join(p.db.Close(), p.guard.Release()) })
	}
	*p = process{}
	return err
}

// newLossyDB returns a disk with an empty table in the file a.db.
func newLossyDB(t *testing.T) (d *lossyDisk, path string) {
	d = newLossyDisk(t)
	path = filepath.Join(d.dir, "a.db")
	if err := openDB(t, path, "").Close(); err != nil {
		t.Fatal(err)
	}
	return d, path
}

func valueOf(k int) []byte { return bytes.Repeat([]byte{byte(k) | 1}, 3000+k*997%9000) }

// survives returns an error unless the committed rows are whole after a power cut.
func survives(t *testing.T, d *lossyDisk, committed []int) error {
	db, err := sql.Open("sqlite", "file:"+filepath.Join(d.afterPowerCut(t), "a.db")+"?_pragma=synchronous(off)")
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	var verdict string
	if err := db.QueryRow("PRAGMA integrity_check").Scan(&verdict); err != nil || verdict != "ok" {
		return fmt.Errorf("the check gives %.60q, %v", verdict, err)
	}
	for _, k := range committed {
		var v []byte
		if err := db.QueryRow("SELECT v FROM t WHERE k = ?", k).Scan(&v); err != nil || !bytes.Equal(v, valueOf(k)) {
			return fmt.Errorf("row %d is lost or changed: %v", k, err)
		}
	}
	return nil
}

// failSyncs runs three processes that commit, read, checkpoint, stop and start while syncs
// fail. It returns an error if a power cut would lose a commit.
func failSyncs(t *testing.T, seed uint64, vfs string, files ...string) error {
	d, path := newLossyDB(t)
	random := rand.New(rand.NewPCG(seed, 0))
	processes := make([]process, 1+random.IntN(3))
	defer func() {
		for i := range processes {
			_ = processes[i].stop()
		}
	}()
	var committed []int
	for step := range 150 {
		p := &processes[random.IntN(len(processes))]
		if p.db == nil {
			p.start(t, path, vfs)
		}
		failed := p.guard.Err() != nil
		switch n := random.IntN(20); {
		case p.reading:
			p.reading = n < 12
			if !p.reading {
				_ = p.exec("ROLLBACK")
			}
		case n < 8:
			if p.exec("INSERT INTO t VALUES (?, ?)", step, valueOf(step)) != nil {
				continue
			}
			committed = append(committed, step)
			if failed {
				return fmt.Errorf("step %d: a commit succeeded after a failed sync", step)
			}
		case n < 10: // a reader makes other processes' checkpoints partial
			p.reading = true
			_ = p.exec("BEGIN; SELECT count(*) FROM t")
		case n < 14:
			_ = p.exec("PRAGMA wal_checkpoint(" + []string{"PASSIVE", "PASSIVE", "RESTART", "TRUNCATE"}[n-10] + ")")
		case n < 16:
			d.failNext = files[random.IntN(len(files))]
		case n < 17: // a killed process makes no last checkpoint
			p.guard.Fail(path, errors.New("killed"))
			_ = p.stop()
		default:
			_ = p.stop()
		}
		if step%10 != 9 {
			continue
		}
		if err := survives(t, d, committed); err != nil {
			return fmt.Errorf("step %d: %w", step, err)
		}
	}
	if len(committed) == 0 {
		t.Errorf("seed %d committed nothing", seed)
	}
	return nil
}

func TestCommitsSurviveFailedSyncs(t *testing.T) {
	seeds := uint64(60)
	if testing.Short() {
		seeds = 12
	}
	for seed := range seeds {
		if err := failSyncs(t, seed, []string{Durable, Joined}[seed%2], "a.db", "a.db-wal"); err != nil {
			t.Errorf("seed %d: %v", seed, err)
		}
	}
}

// This shows that the generated steps reach the fault.
func TestSQLiteAloneLosesCommitsAfterAFailedSync(t *testing.T) {
	for seed := range uint64(60) {
		if failSyncs(t, seed, "lossy", "a.db") != nil {
			return
		}
	}
	t.Error("no seed lost a commit without this package's VFS")
}

func TestRecoveredFramesAreMadeDurable(t *testing.T) {
	d, path := newLossyDB(t)
	var p process
	insert := func(k int) error { return p.exec("INSERT INTO t VALUES (?, ?)", k, valueOf(k)) }
	p.start(t, path, Durable)
	if err := insert(1); err != nil {
		t.Fatal(err)
	}
	d.failNext = "a.db-wal"
	if insert(2) == nil {
		t.Fatal("a commit succeeded although its sync failed")
	}
	if err := p.stop(); !errors.Is(err, ErrSyncFailed) {
		t.Fatalf("closing: got %v; want ErrSyncFailed", err)
	}
	if _, err := os.Stat(path + "-wal"); err != nil {
		t.Fatalf("the WAL was not kept: %v", err)
	}

	p.start(t, path, Durable)
	d.failNext = "a.db-wal"
	if p.exec("SELECT count(*) FROM t") == nil {
		t.Error("the WAL was read although it could not be synced")
	}
	_ = p.stop()

	p.start(t, path, Durable)
	defer p.stop()
	if err := insert(3); err != nil {
		t.Fatal(err)
	}
	if err := survives(t, d, []int{1, 2, 3}); err != nil {
		t.Error(err)
	}
}

func TestPartialCheckpointIsSynced(t *testing.T) {
	d, path := newLossyDB(t)
	db, reader := openDB(t, path, "&vfs="+Durable), openDB(t, path, "")
	run(t, db, "INSERT INTO t VALUES (1, ?)", valueOf(1))
	run(t, db, "CREATE TABLE other (v)")
	run(t, reader, "BEGIN; SELECT count(*) FROM t")
	run(t, db, "INSERT INTO other VALUES (1)")
	before := bytes.Clone(d.file("a.db").data)
	var busy, frames, copied int
	if err := db.QueryRow("PRAGMA wal_checkpoint(PASSIVE)").Scan(&busy, &frames, &copied); err != nil || copied == 0 || copied == frames {
		t.Fatalf("got %d of %d frames, %v; want a partial checkpoint", copied, frames, err)
	}
	if f := d.file("a.db"); len(f.dirty) > 0 || bytes.Equal(f.data, before) {
		t.Errorf("%d blocks of the checkpoint are not synced", len(f.dirty))
	}
}

// On macOS, a sync flushes the drive only with SQLITE_SYNC_FULL.
func TestEverySyncIsFull(t *testing.T) {
	for _, vfs := range []string{Durable, Joined} {
		d, path := newLossyDB(t)
		d.syncFlags = nil
		options := "&_pragma=synchronous(full)&_pragma=fullfsync(on)&vfs=" + vfs
		writer, reader := openDB(t, path, options), openDB(t, path, options)
		run(t, writer, "INSERT INTO t VALUES (1, ?)", valueOf(1))
		run(t, reader, "BEGIN; SELECT count(*) FROM t")
		run(t, writer, "INSERT INTO t VALUES (2, ?)", valueOf(2))
		run(t, writer, "PRAGMA wal_checkpoint") // partial, so only this package syncs it

		disk = &lossyDisk{dir: d.afterPowerCut(t), files: map[string]*storedFile{}, syncFlags: d.syncFlags}
		recovered := openDB(t, filepath.Join(disk.dir, "a.db"), options) // recovery rewrites the WAL
		for i, flags := range disk.syncFlags {
			if flags&0x0f != sqlite3.SQLITE_SYNC_FULL {
				t.Errorf("%s: sync %d has flags %#x; want SQLITE_SYNC_FULL", vfs, i, flags)
			}
		}
		if len(disk.syncFlags) == len(d.syncFlags) {
			t.Errorf("%s: recovery made no sync", vfs)
		}
		run(t, reader, "COMMIT")
		if err := errors.Join(writer.Close(), reader.Close(), recovered.Close()); err != nil {
			t.Fatal(err)
		}
	}
}
