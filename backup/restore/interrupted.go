package restore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/fileio"
	"github.com/agentmbx/agentmbx/backup/internal/rollback"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// CheckInterrupted returns [sqlite.ErrInterrupted] if storeDir has an interrupted restore and no
// store. Call it with the store's lock held, before [Sweep] removes the
// restore's files.
func CheckInterrupted(storeDir string) error {
	exists, err := sqlite.Exists(storeDir)
	if err != nil || exists {
		return err
	}
	work := filepath.Join(storeDir, workFolder)
	if _, err := os.Lstat(work); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return fmt.Errorf("restore into %s: %w: run agentmbx relay restore FILE again, or remove %s to start with an empty store", storeDir, sqlite.ErrInterrupted, work)
}

// Sweep recovers from an interrupted restore. It completes one that had already
// put the new store in place, and undoes any other. Call it with the store's lock held,
// before opening the store.
func Sweep(storeDir string) error {
	work := filepath.Join(storeDir, workFolder)
	st, err := os.Lstat(work)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if !st.IsDir() {
		return fmt.Errorf("%w: %s is not a folder, and restores need that name: move it away", backup.ErrRefused, work)
	}
	// The swap moves the new database out of the work folder, and the rollback copy is put
	// there only after the new database. If the new database is missing, either the swap has
	// happened or there is nothing to keep.
	_, err = os.Lstat(filepath.Join(work, sqlite.FileName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	db := filepath.Join(storeDir, sqlite.FileName)
	if err == nil || oldStoreInPlace(work, db) {
		return (&job{workDir: work, dbPath: db}).discardWork()
	}
	return finishRestore(work, storeDir)
}

// oldStoreInPlace reports whether db is still the old store, by comparing it with the links
// in the work folder. A power cut can cause that on a file system that persists only half
// of a rename.
func oldStoreInPlace(work, db string) bool {
	st, err := os.Lstat(db)
	if err != nil {
		return false
	}
	entries, _ := os.ReadDir(filepath.Join(work, rollback.FolderName)) // finishRestore reports a read error
	aside, _ := os.ReadDir(filepath.Join(work, asideFolder))
	entries = append(entries, aside...)
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		kept, err := e.Info()
		return err == nil && os.SameFile(st, kept)
	})
}

// discardWork undoes an unfinished restore. It moves the old store's side files back first.
// The new database is removed last, because Sweep concludes from its presence that the swap
// never happened.
func (j *job) discardWork() error {
	for _, name := range []string{asideFolder, rollback.FolderName} {
		if err := j.restoreSidecars(filepath.Join(j.workDir, name)); err != nil {
			return err
		}
	}
	if err := os.RemoveAll(j.workDir); err != nil {
		return err
	}
	return safefile.Sync(filepath.Dir(j.dbPath))
}

// restoreSidecars moves the side files in dir back next to the store, then removes dir.
func (j *job) restoreSidecars(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, e := range entries {
		if _, suffix, ok := strings.CutLast(e.Name(), ".db-"); ok {
			if err := os.Rename(filepath.Join(dir, e.Name()), j.dbPath+"-"+suffix); err != nil {
				return err
			}
		}
	}
	if err := safefile.Sync(filepath.Dir(j.dbPath)); err != nil {
		return err
	}
	return errors.Join(os.RemoveAll(dir), safefile.Sync(j.workDir))
}

// finishRestore moves the replaced store into the rollback folder and removes the work folder.
func finishRestore(work, storeDir string) error {
	from, to := filepath.Join(work, rollback.FolderName), filepath.Join(storeDir, rollback.FolderName)
	entries, err := os.ReadDir(from)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if len(entries) > 0 {
		if err := safefile.Mkdir(to, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
		if err := safefile.Sync(storeDir); err != nil { // the folder must be durable before files move into it
			return err
		}
		for _, e := range entries {
			if err := os.Rename(filepath.Join(from, e.Name()), filepath.Join(to, e.Name())); err != nil {
				return err
			}
		}
	}
	// An interrupted run may have moved the files without syncing them.
	for _, dir := range []string{to, from} {
		if err := safefile.Sync(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := os.RemoveAll(work); err != nil {
		return err
	}
	return safefile.Sync(storeDir)
}

// CheckNotStarted returns [backup.ErrRefused] if a restore of the SQLite store in storeDir is running or
// was interrupted. Call it before the store is opened, which removes the traces.
func CheckNotStarted(storeDir string) error {
	_, err := os.Lstat(filepath.Join(storeDir, workFolder))
	switch {
	case fileio.IsNotExist(err):
		return nil
	case err != nil:
		return err
	}
	return fmt.Errorf("%w: a restore into %s is running or was interrupted, and may need a replaced store: finish the restore, or start the relay, and try again", backup.ErrRefused, storeDir)
}
