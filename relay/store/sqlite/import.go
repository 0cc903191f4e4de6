package sqlite

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/relay/safefile"
	"github.com/agentmbx/agentmbx/relay/store/owner"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/tsimport"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Errors of Import that a command may test for.
var (
	ErrStoreThere = errors.New("a store already exists")
	ErrInUse      = tsimport.ErrInUse
	// ErrForeign means that a file is not an intact store of a TypeScript relay.
	ErrForeign = tsimport.ErrForeign
	// ErrDoubt is returned with a valid result: the new store is in place.
	ErrDoubt = errors.New("the store was imported but may not survive a power cut")
)

// What an import that was cut off leaves in the store folder: the store being
// built, and a private copy of the source with its log.
const (
	importPartialName = FileName + ".import.partial"
	importSourceName  = FileName + ".import.source.partial"
	importPreviewName = FileName + ".import.preview.partial"
)

// ImportOptions say what is imported, and where to.
type ImportOptions struct {
	File string // the relay.db of a TypeScript relay that was stopped
	Dir  string // the folder of the new store
	// Lock is the store's lock, which the caller holds and keeps. PreviewImport
	// needs none.
	Lock *Lock
	Key  wire.PublicKey // of the relay: a store of another key is refused
	// Force goes on over a heartbeat so young that the relay may still run.
	Force    bool
	Actor    string
	Now      func() time.Time                         // nil means time.Now
	Free     func(string) (free, size int64, _ error) // nil asks the system
	Progress func(stage string, done, total int64)
	// Before, which may be nil, runs once the new store is whole and before it
	// gets its name; its error ends the import.
	Before func() error

	step  func(name string)                   // for tests: what was just done
	fault func(query string, done bool) error // for tests: fails a statement
}

// Imported is the result of an import, and its entry in the relay log. [tsimport.Result]
// describes its fields.
type Imported tsimport.Result

// Import makes a new store in o.Dir out of a TypeScript relay's: the same relay
// key, epoch and sequence numbers, every queued item byte for byte, so that no
// host notices. It is all or nothing: until one rename there is no store, after
// it the whole one. The source is only read.
//
// It refuses, and leaves nothing: ErrStoreThere, ErrInUse for a source that a
// relay has open or had open a moment ago, ErrOtherKey, ErrForeign for what is no
// such store or is damaged (it names table and row), ErrNewerSchema,
// store.ErrFull.
func Import(ctx context.Context, o ImportOptions) (_ Imported, err error) {
	if o.Lock == nil {
		return Imported{}, errors.New("import: the caller must hold the store's lock")
	}
	if err := checkNoStore(o.Dir); err != nil {
		return Imported{}, err
	}
	if err := removeImportFiles(o.Dir); err != nil {
		return Imported{}, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, removeImportFiles(o.Dir))
		}
	}()
	job := o.newJob()
	if err := job.Open(filepath.Join(o.Dir, importSourceName)); err != nil {
		return Imported{}, err
	}
	defer func() { err = errors.Join(err, job.Close()) }()
	path := filepath.Join(o.Dir, importPartialName)
	result, err := job.Build(ctx, path)
	imported := Imported(result)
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
		return imported, fmt.Errorf("%w: cannot sync %s: %w; check the disk before you start the relay, and do not import again", ErrDoubt, o.Dir, err)
	}
	return imported, nil
}

// PreviewImport does all that Import does, but in a folder of its own that is
// gone afterwards: it says what would come over, or why nothing would.
func PreviewImport(ctx context.Context, o ImportOptions) (_ Imported, err error) {
	if err := checkNoStore(o.Dir); err != nil {
		return Imported{}, err
	}
	scratch, err := os.MkdirTemp("", "agentmbx-import-")
	if err != nil { // only the store's volume may be writable
		if owner.Mkdir(o.Dir, 0o700) == nil {
			defer os.Remove(o.Dir) // it stays if another process has used it meanwhile
		}
		scratch = filepath.Join(o.Dir, importPreviewName)
		if e := errors.Join(os.RemoveAll(scratch), owner.Mkdir(scratch, 0o700)); e != nil {
			return Imported{}, errors.Join(err, e)
		}
	}
	defer func() { err = errors.Join(err, os.RemoveAll(scratch)) }()
	o.Dir = scratch
	job := o.newJob()
	if err := job.Open(filepath.Join(scratch, importSourceName)); err != nil {
		return Imported{}, err
	}
	defer func() { err = errors.Join(err, job.Close()) }()
	result, err := job.Build(ctx, filepath.Join(scratch, importPartialName))
	return Imported(result), err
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

// checkNoStore refuses a folder that has a store, or parts of one: an old log
// beside a new database would be played into it.
func checkNoStore(dir string) error {
	st, err := os.Lstat(filepath.Join(dir, FileName))
	switch {
	case err == nil && (st.Size() > 0 || !st.Mode().IsRegular()):
		return fmt.Errorf("%s: %w: an import never overwrites one; choose another --store-dir", filepath.Join(dir, FileName), ErrStoreThere)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return err
	}
	for _, suffix := range []string{"-wal", "-shm", "-journal"} {
		if _, err := os.Lstat(filepath.Join(dir, FileName+suffix)); err == nil {
			return fmt.Errorf("%s: %w or left a file behind: move %s%s away, or choose another --store-dir", dir, ErrStoreThere, FileName, suffix)
		}
	}
	return nil
}

// ErrCutOff means that an import or restore was interrupted before it created the store.
var ErrCutOff = errors.New("it was interrupted")

// CutImport refuses a folder where an import was cut off: a new, empty store in
// its place would serve under its address.
func CutImport(dir string) error {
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
	return fmt.Errorf("unfinished import into %s: %w; run agentmbx relay import again, or remove %s to start with an empty store", dir, ErrCutOff, path)
}

// removeImportFiles removes what an import that was cut off left. The store's lock is
// held.
func removeImportFiles(dir string) error {
	if err := os.Remove(filepath.Join(dir, importPartialName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return errors.Join(os.RemoveAll(filepath.Join(dir, importSourceName)), os.RemoveAll(filepath.Join(dir, importPreviewName)))
}
