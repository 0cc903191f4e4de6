package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/agentmbx/agentmbx/backup/internal/rollback"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// CheckDestination makes the checks that [Folder.Create] starts with for the same file, and
// leaves nothing behind. It returns [ErrRefused] or [ErrExists] if the name cannot be used.
func (f *Folder) CheckDestination(file string) error {
	if file == "" {
		if err := f.checkDir(false); err != nil {
			return err
		}
		return checkWritable(f.Dir)
	}
	if strings.HasSuffix(file, "/") { // Create chooses the name
		if err := checkParent(filepath.Clean(file)); err != nil {
			return err
		}
		return checkWritable(filepath.Clean(file))
	}
	job := &createJob{Folder: f, path: file}
	if err := job.checkPath(); err != nil {
		return err
	}
	if err := job.checkAbsent(); err != nil {
		return err
	}
	return checkWritable(filepath.Dir(file))
}

// checkWritable refuses a folder in which this process could not create a file, or the folder
// itself if that is missing.
func checkWritable(dir string) error {
	if err := safefile.CanCreateIn(dir); err != nil {
		return fmt.Errorf("check the destination folder: %w", err)
	}
	return nil
}

// checkPath checks the name that the operator chose, and its folder.
func (job *createJob) checkPath() error {
	dir := filepath.Dir(job.path)
	if err := checkParent(dir); err != nil {
		return err
	}
	return job.checkName(dir, filepath.Base(job.path))
}

func checkParent(dir string) error {
	switch st, err := os.Stat(dir); {
	case err != nil:
		return fmt.Errorf("check the destination folder: %w", err)
	case !st.IsDir():
		return fmt.Errorf("%w: %s is not a folder", ErrRefused, dir)
	}
	return nil
}

// checkName refuses names that are reserved for the store, numbered backups or temporary files.
func (job *createJob) checkName(dir, base string) error {
	low := strings.ToLower(base)
	for _, end := range []string{".partial", manifestSuffix, failedSuffix, "-wal", "-shm", "-journal"} {
		if strings.HasSuffix(low, end) {
			return fmt.Errorf("%w: names that end in %s are reserved for unfinished files, manifests and SQLite's side files: choose another", ErrRefused, end)
		}
	}
	isNumberedOrMarker := numberedName().MatchString(base) || strings.HasPrefix(base, pendingMarkerPrefix)
	switch {
	case !utf8.ValidString(job.path):
		return fmt.Errorf("%w: the path %q is not valid UTF-8, which the manifest requires: choose another", ErrRefused, job.path)
	case sameFolder(dir, job.StoreDir) && isStoreFileName(low),
		sameFolder(dir, filepath.Dir(job.Dir)) && base == filepath.Base(job.Dir):
		return fmt.Errorf("%w: the name %s is reserved for the store: choose another", ErrRefused, job.path)
	case sameFolder(dir, filepath.Join(job.StoreDir, rollback.FolderName)):
		return fmt.Errorf("%w: %s is reserved for stores that a restore replaced: choose another folder", ErrRefused, dir)
	case sameFolder(dir, job.Dir) && isNumberedOrMarker:
		return fmt.Errorf("%w: names like %s are reserved for numbered backups: choose another name, or omit FILE", ErrRefused, base)
	}
	return nil
}

// isStoreFileName reports whether a store's folder reserves name, which is in lower case.
func isStoreFileName(name string) bool {
	switch name {
	case "reserve", rollback.FolderName, ConfigFile:
		return true
	}
	return strings.HasPrefix(name, "relay.") || strings.HasPrefix(name, "admin.")
}

// checkAbsent returns [ErrExists] if the backup's path or its manifest exists. It also
// refuses SQLite side files there, which would make the backup look like a live store.
func (job *createJob) checkAbsent() error {
	for _, end := range []string{"", manifestSuffix, "-wal", "-shm", "-journal"} {
		p := job.path + end
		if _, err := os.Lstat(p); err == nil {
			return fmt.Errorf("%w: %s: move it away, or choose another name", ErrExists, p)
		} else if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// timedBackupName returns the name of a backup in a folder that the operator named.
func (job *createJob) timedBackupName() string {
	name := "relay-" + job.timeInName.Format("20060102T150405.000Z") + ".db"
	if job.manifest.Encrypted {
		name += ".age"
	}
	return name
}

// advanceName sets job.path to the name with the next number or millisecond. It returns false if
// there is none, as when the operator chose the name.
func (job *createJob) advanceName() bool {
	switch {
	case job.manifest.N > 0 && job.manifest.N < maxBackupNumber:
		job.manifest.N++
		job.path = filepath.Join(job.Dir, job.backupName(job.manifest.At, job.manifest.N))
	case !job.timeInName.IsZero():
		job.timeInName = job.timeInName.Add(time.Millisecond)
		job.path = filepath.Join(filepath.Dir(job.path), job.timedBackupName())
	default:
		return false
	}
	return true
}

// findFreeName advances job.path while it is taken: by another relay in the same folder, or by
// a backup whose manifest a power cut has lost.
func (job *createJob) findFreeName() error {
	for {
		if err := job.sweepBackup(job.path); err != nil { // a run with this name may have been killed
			return err
		}
		if err := job.checkAbsent(); !errors.Is(err, ErrExists) || !job.advanceName() {
			return err
		}
	}
}

// publishUnderNextName finishes a backup whose name was taken while it was being written. It
// returns taken if the backup can have no other name.
func (job *createJob) publishUnderNextName(taken error) error {
	former, suffix := job.path, job.partialSuffix()
	if !job.advanceName() {
		return taken
	}
	// The manifest goes first, or a sweep would attach it to the other relay's backup.
	if err := job.removeFile(former + manifestSuffix + suffix); err != nil {
		return err
	}
	if err := safefile.Sync(filepath.Dir(former)); err != nil {
		return err
	}
	if err := job.findFreeName(); err != nil {
		return err
	}
	if err := job.renameCreated(former+suffix, job.path+suffix); err != nil {
		return err
	}
	if job.hasMarker {
		job.writeMarker()
	}
	job.manifest.File = job.path
	job.manifest.Restore = RestoreCommand(job.path, job.StoreDir, job.manifest.Encrypted)
	return job.publishFiles()
}
