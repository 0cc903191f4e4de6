package sqlite

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/tsimport"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Errors from Import. Test for them with errors.Is.
var (
	ErrStoreExists = errors.New("a store already exists")
	// ErrImportNotSynced is returned with a valid result: the new store is in place.
	ErrImportNotSynced = errors.New("the store was imported but may not survive a power cut")
)

// Names that an interrupted import or preview can leave in the store folder: the store
// being built, a private copy of the source with its WAL, and the preview's folder.
const (
	importPartialName = FileName + ".import.partial"
	importSourceName  = FileName + ".import.source.partial"
	importPreviewName = FileName + ".import.preview.partial"
)

// ImportOptions configure Import and PreviewImport.
type ImportOptions struct {
	File string // the relay.db of a stopped TypeScript relay
	Dir  string // the folder of the new store
	// Lock is the store's lock. The caller holds it and remains its owner. PreviewImport
	// does not need it.
	Lock *Lock
	Key  wire.PublicKey // the relay's key, which the source must match
	// Force imports even if a recent heartbeat suggests that the relay is still running.
	Force    bool
	Actor    string
	Now      func() time.Time                         // nil means time.Now
	Free     func(string) (free, size int64, _ error) // nil queries the file system
	Progress func(stage string, done, total int64)
	// Before, if set, runs when the new store is complete but not yet renamed into place. An
	// error aborts the import.
	Before func() error

	step  func(name string)                   // for tests: reports each finished step
	fault func(query string, done bool) error // for tests: fails a statement
}

// Import creates a store in o.Dir from a TypeScript relay's store. It preserves the relay
// key, the sequence numbers and every queued item byte for byte. The source may be an old copy,
// so the store gets a new epoch, in which hosts resend unconfirmed mail. The import is atomic, because one rename puts the complete store in place. The
// source is not modified.
//
// Import leaves nothing behind when it refuses with ErrStoreExists, ErrInUse (a relay has
// the source open, or recently had), ErrOtherKey, ErrNotImportable (the source is damaged or
// is not such a store; the error names the table and row), ErrNewerSchema or store.ErrFull.
func Import(ctx context.Context, o ImportOptions) (_ store.Imported, err error) {
	if o.Lock == nil {
		return store.Imported{}, errors.New("import: the caller must hold the store's lock")
	}
	if err := checkNoStore(o.Dir); err != nil {
		return store.Imported{}, err
	}
	if err := removeImportFiles(o.Dir); err != nil {
		return store.Imported{}, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, removeImportFiles(o.Dir))
		}
	}()
	job := o.newJob()
	if err := job.Open(filepath.Join(o.Dir, importSourceName)); err != nil {
		return store.Imported{}, err
	}
	defer func() { err = errors.Join(err, job.Close()) }()
	path := filepath.Join(o.Dir, importPartialName)
	imported, err := job.Build(ctx, path)
	if err != nil {
		return imported, err
	}
	if o.Before != nil {
		if err := o.Before(); err != nil {
			return imported, err
		}
	}
	// A power cut must not bring back the WAL of a store that was just deleted from here.
	if err := safefile.Sync(o.Dir); err != nil {
		return imported, err
	}
	job.Step("before rename")
	if err := os.Rename(path, filepath.Join(o.Dir, FileName)); err != nil {
		return imported, err
	}
	job.Step("renamed")
	if err := safefile.Sync(o.Dir); err != nil {
		return imported, fmt.Errorf("%w: cannot sync %s: %w; check the disk before you start the relay, and do not import again", ErrImportNotSynced, o.Dir, err)
	}
	return imported, nil
}

// PreviewImport runs an import in a temporary folder, which it then removes. It returns
// what Import would import, or the error that Import would return.
func PreviewImport(ctx context.Context, o ImportOptions) (_ store.Imported, err error) {
	if err := checkNoStore(o.Dir); err != nil {
		return store.Imported{}, err
	}
	scratch, err := os.MkdirTemp("", "agentmbx-import-")
	if err != nil { // only the store's volume may be writable
		if safefile.Mkdir(o.Dir, 0o700) == nil {
			defer os.Remove(o.Dir) // it stays if another process has used it meanwhile
		}
		scratch = filepath.Join(o.Dir, importPreviewName)
		if e := errors.Join(os.RemoveAll(scratch), safefile.Mkdir(scratch, 0o700)); e != nil {
			return store.Imported{}, errors.Join(err, e)
		}
	}
	defer func() { err = errors.Join(err, os.RemoveAll(scratch)) }()
	o.Dir = scratch
	job := o.newJob()
	if err := job.Open(filepath.Join(scratch, importSourceName)); err != nil {
		return store.Imported{}, err
	}
	defer func() { err = errors.Join(err, job.Close()) }()
	return job.Build(ctx, filepath.Join(scratch, importPartialName))
}

// newJob returns the import that o describes, with defaults for the unset functions.
func (o ImportOptions) newJob() *tsimport.Job {
	job := &tsimport.Job{File: o.File, Dir: o.Dir, Key: o.Key, Force: o.Force, Actor: o.Actor,
		Now: o.Now, Free: o.Free, Progress: o.Progress, Step: o.step, Fault: o.fault}
	if job.Now == nil {
		job.Now = time.Now
	}
	if job.Free == nil {
		job.Free = safefile.Space
	}
	if job.Step == nil {
		job.Step = func(string) {}
	}
	if job.Progress == nil {
		job.Progress = func(string, int64, int64) {}
	}
	return job
}

// checkNoStore rejects a folder that contains a store or any of its files. SQLite would
// replay an old WAL into the new database.
func checkNoStore(dir string) error {
	st, err := os.Lstat(filepath.Join(dir, FileName))
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return err
	case st.Size() > 0 || !st.Mode().IsRegular():
		return fmt.Errorf("%s: %w: an import never overwrites one; choose another --store-dir", filepath.Join(dir, FileName), ErrStoreExists)
	}
	for _, suffix := range []string{"-wal", "-shm", "-journal"} {
		if _, err := os.Lstat(filepath.Join(dir, FileName+suffix)); err == nil {
			return fmt.Errorf("%s: %w or left a file behind: move %s%s away, or choose another --store-dir", dir, ErrStoreExists, FileName, suffix)
		}
	}
	return nil
}

// ErrInterrupted means that an import or restore was interrupted before it created the store.
var ErrInterrupted = errors.New("it was interrupted")

// CheckInterruptedImport returns ErrInterrupted if dir holds an interrupted import and no
// store. Otherwise the relay would create an empty store and serve it at the old relay's address.
func CheckInterruptedImport(dir string) error {
	exists, err := Exists(dir)
	if err != nil || exists {
		return err
	}
	path := filepath.Join(dir, importPartialName)
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return fmt.Errorf("unfinished import into %s: %w; run agentmbx relay import FILE again, or remove %s to start with an empty store", dir, ErrInterrupted, path)
}

// removeImportFiles removes the files of an interrupted import. The caller holds the store's lock.
func removeImportFiles(dir string) error {
	if err := os.Remove(filepath.Join(dir, importPartialName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return errors.Join(os.RemoveAll(filepath.Join(dir, importSourceName)), os.RemoveAll(filepath.Join(dir, importPreviewName)))
}
