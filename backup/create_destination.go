package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"unicode/utf8"

	"github.com/agentmbx/agentmbx/relay/safefile"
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
	case sameFolder(dir, filepath.Join(job.StoreDir, rollbackFolder)):
		return fmt.Errorf("%w: %s is reserved for stores that a restore replaced: choose another folder", ErrRefused, dir)
	case sameFolder(dir, job.Dir) && isNumberedOrMarker:
		return fmt.Errorf("%w: names like %s are reserved for numbered backups: choose another name, or omit FILE", ErrRefused, base)
	}
	return nil
}

// isStoreFileName reports whether a store's folder reserves name, which is in lower case.
func isStoreFileName(name string) bool {
	switch name {
	case "reserve", rollbackFolder, ConfigFile:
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
