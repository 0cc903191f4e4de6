package backup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/backup/internal/fileio"
	"github.com/agentmbx/agentmbx/backup/internal/space"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// Probe returns the error that a backup would meet in the folder, lack of space aside.
// It creates, locks, renames and removes a file there, or in the nearest parent if the
// folder does not exist yet. shared reports that the file system lets other users
// read new files, whatever their mode.
func (f *Folder) Probe() (shared bool, err error) {
	if err := f.Check(); err != nil {
		return false, err
	}
	dir := f.existingDir()
	if dir == f.Dir {
		if err := f.prepareDir(); err != nil {
			return false, f.explainNotWritable(err, f.Dir)
		}
	}
	st, err := f.probeFile(dir)
	switch {
	case err == nil:
		return !safefile.Private(st), nil
	case space.IsFull(err):
		return false, nil
	case errors.Is(err, errNoLocks):
		return false, fmt.Errorf("the backup folder %s %w; mount it with local locks (nolock for NFS, nobrl for SMB), or set MBX_BACKUP_DIR to another folder", f.Dir, err)
	}
	return false, f.notWritableError(err)
}

// existingDir returns the folder, or its nearest parent that exists.
func (f *Folder) existingDir() string {
	dir := f.Dir
	for _, err := os.Lstat(dir); fileio.IsNotExist(err) && dir != filepath.Dir(dir); _, err = os.Lstat(dir) {
		dir = filepath.Dir(dir)
	}
	return dir
}

var errNoLocks = errors.New("does not support the file locks that SQLite needs")

// probeFile does to an empty file in dir what a backup does, and returns the mode and
// owner that the file system gave it. Its names are fixed, so that a share which
// forbids deleting does not collect such files.
func (f *Folder) probeFile(dir string) (fs.FileInfo, error) {
	path, renamed := filepath.Join(dir, ".probe"+f.partialSuffix()), filepath.Join(dir, ".probed"+f.partialSuffix())
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	file, err := safefile.OpenOwned(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	st, err := file.Stat()
	if e := unix.FcntlFlock(file.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}); e != nil && err == nil {
		err = fmt.Errorf("%w: %w", errNoLocks, e)
	}
	if err = errors.Join(err, file.Sync(), file.Close()); err == nil {
		if err = os.Rename(path, renamed); err == nil {
			path = renamed
		}
	}
	removeErr := os.Remove(path)
	return st, cmp.Or(err, removeErr)
}

// ownsFile reports whether this process could have made the file at path. A share may
// give every new file a fixed owner.
func (f *Folder) ownsFile(path string, st fs.FileInfo) bool {
	if safefile.IsOurs(path, st) {
		return true
	}
	made, _ := f.probeFile(filepath.Dir(path))
	return made != nil && safefile.SameOwner(made, st)
}

// prepareDir creates the backup folder if necessary. It refuses a folder that has been
// replaced, and one that other users can write to.
func (f *Folder) prepareDir() error { return f.checkDir(true) }

// checkDir refuses a folder that backups must not be written to. With repair, it also creates
// the folder and makes it private.
func (f *Folder) checkDir(repair bool) error {
	if !filepath.IsAbs(f.Dir) {
		return fmt.Errorf("%w: the backup folder %s is not an absolute path", ErrRefused, f.Dir)
	}
	if err := f.Check(); err != nil {
		return err
	}
	st, err := os.Lstat(f.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		if !repair {
			return nil
		}
		if err := safefile.MkdirAll(f.Dir, 0o700); err != nil {
			return fmt.Errorf("create the backup folder: %w", err)
		}
		st, err = os.Lstat(f.Dir)
	}
	if err != nil {
		return fmt.Errorf("check the backup folder: %w", err)
	}
	switch {
	case st.Mode()&fs.ModeSymlink != 0:
		return fmt.Errorf("%w: the backup folder %s is a symbolic link: set MBX_BACKUP_DIR to its target", ErrRefused, f.Dir)
	case !st.IsDir():
		return f.notAFolderError()
	}
	if err := safefile.SyncParents(f.Dir); err != nil || st.Mode().Perm()&0o077 == 0 {
		return err
	}
	exclusive, err := f.hasOnlyRelayFiles()
	if err != nil {
		return err
	}
	if exclusive && safefile.IsOurs(f.Dir, st) { // the relay may make it private
		if !repair || os.Chmod(f.Dir, 0o700) == nil {
			return nil
		}
	}
	if st.Mode().Perm()&0o022 == 0 || safefile.FSGroup(st) {
		return nil // others may list it; the files in it are 0600
	}
	// Where the mount fixes the modes, they say nothing about who has access.
	if made, _ := f.probeFile(f.Dir); made != nil && made.Mode().Perm()&0o077 != 0 {
		return nil
	}
	return fmt.Errorf("%w: other users can write to the backup folder %s (mode %04o): run chmod 700 on it, or set MBX_BACKUP_DIR to a new folder inside it",
		ErrRefused, f.Dir, st.Mode().Perm())
}

func (f *Folder) notAFolderError() error {
	return fmt.Errorf("%w: the backup folder %s is not a folder: move it away, or set MBX_BACKUP_DIR", ErrRefused, f.Dir)
}

// hasOnlyRelayFiles reports whether the folder holds nothing but what a relay puts there.
func (f *Folder) hasOnlyRelayFiles() (bool, error) {
	entries, err := os.ReadDir(f.Dir)
	if err != nil {
		return false, fmt.Errorf("check the backup folder: %w", err)
	}
	for _, e := range entries {
		name := strings.TrimSuffix(e.Name(), failedSuffix)
		if name != "lost+found" && name != f.markerName() && !numberedName().MatchString(name) && !f.isPartial(name) && !strings.HasPrefix(name, mountMarkerPrefix) {
			return false, nil
		}
	}
	return true, nil
}

// explainNotWritable adds the next step to a permission error in dir.
func (f *Folder) explainNotWritable(err error, dir string) error {
	notWritable := errors.Is(err, syscall.EROFS) || errors.Is(err, fs.ErrPermission)
	if !notWritable || errors.Is(err, ErrRefused) {
		return err
	}
	if dir == f.Dir {
		return f.notWritableError(err)
	}
	return fmt.Errorf("the folder %s cannot be written to: %w; make it writable for uid %d, or choose another folder", dir, err, os.Getuid())
}

func (f *Folder) notWritableError(err error) error {
	return fmt.Errorf("the backup folder %s cannot be written to: %w; make it writable for uid %d, or set MBX_BACKUP_DIR to another folder", f.Dir, err, os.Getuid())
}
