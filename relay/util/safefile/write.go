// Package safefile writes files durably, reads them within a size limit and checks
// that they are private. It never opens a file of a database that this process is using.
//
// A relay often runs as a dedicated user, while an operator runs commands as root. Files that
// root creates with [OpenOwned], [CreateTemp] or [Mkdir] get the folder's owner.
package safefile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// Sync flushes a file, or the entries of a directory, to disk. Some network file
// systems cannot sync a directory; that is not an error.
func Sync(path string) error {
	f, err := Open(path)
	if err != nil {
		return err
	}
	err = f.Sync()
	if errors.Is(err, syscall.EINVAL) || errors.Is(err, syscall.EBADF) || errors.Is(err, errors.ErrUnsupported) {
		if st, statErr := f.Stat(); statErr == nil && st.IsDir() {
			err = nil
		}
	}
	return errors.Join(err, f.Close())
}

// SyncParents makes the folder dir itself durable, by syncing each folder above it on the
// same device. Call it before storing data in dir, even if dir exists: mkdir does not sync,
// whether this program or the operator ran it. Folders that cannot be read are skipped.
func SyncParents(dir string) error {
	dir, err := filepath.Abs(dir)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil {
		return err
	}
	var own, above unix.Stat_t
	if err := unix.Stat(dir, &own); err != nil {
		return &fs.PathError{Op: "stat", Path: dir, Err: err}
	}
	for parent := filepath.Dir(dir); parent != dir; dir, parent = parent, filepath.Dir(parent) {
		if unix.Stat(parent, &above) == nil && above.Dev != own.Dev {
			break
		}
		if err := Sync(parent); err != nil && !errors.Is(err, fs.ErrPermission) && !errors.Is(err, syscall.EROFS) {
			return err
		}
	}
	return nil
}

// Fill writes data to the new file f, syncs it and closes it. On error it removes f.
func Fill(f *os.File, data []byte) error {
	_, err := f.Write(data)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return nil
}

// Write stores data at path with mode 0600. A crash leaves the old file or the new one.
// If path exists and replace is false, the error matches fs.ErrExist.
func Write(path string, data []byte, replace bool) error {
	tmp, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*")
	if err != nil {
		return err
	}
	return WriteVia(tmp, path, data, replace)
}

// WriteVia is Write with the caller's temporary file, which it closes and removes.
func WriteVia(tmp *os.File, path string, data []byte, replace bool) error {
	if err := Fill(tmp, data); err != nil {
		return err
	}
	publish := Link
	if replace {
		publish = os.Rename
	}
	err := publish(tmp.Name(), path)
	_ = os.Remove(tmp.Name()) // before the sync, so that a power cut leaves no second copy; a rename has removed it
	if err != nil {
		return err
	}
	return Sync(filepath.Dir(path))
}

// Link is os.Link, except that it renames on a file system without hard links.
// Either way the error matches fs.ErrExist if to exists.
func Link(from, to string) error {
	err := os.Link(from, to)
	if !errors.Is(err, syscall.EPERM) && !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	if _, err := os.Lstat(to); err == nil {
		return &fs.PathError{Op: "create", Path: to, Err: fs.ErrExist}
	}
	return os.Rename(from, to)
}

// CanCreateIn returns an error if this process may not create a file in dir. For a missing
// folder, it checks the nearest parent that exists. It changes nothing.
func CanCreateIn(dir string) error {
	for {
		err := unix.Access(dir+"/.", unix.W_OK|unix.X_OK)
		if parent := filepath.Dir(dir); errors.Is(err, fs.ErrNotExist) && parent != dir {
			dir = parent
		} else if err != nil {
			return &fs.PathError{Op: "write to", Path: dir, Err: err}
		} else {
			return nil
		}
	}
}
