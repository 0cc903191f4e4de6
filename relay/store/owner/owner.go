// Package owner keeps the files in a store's folder owned by the folder's owner.
//
// A relay often runs as a dedicated user, while an operator runs commands as root.
// Files that root creates through this package get the folder's owner. [Explain] adds
// a file's owner to a permission error.
package owner

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// chownToFolderOwner gives a file or a folder that this process has made, and has open, to the
// owner of the folder it stands in. Only root can. Where even root may not, it stays
// root's: whoever cannot open it is told so.
//
// The owner of that folder may be hostile, and may have put something else in the
// place of what was made. So nothing is given away but what root has, under one name,
// and that name in the very folder whose owner gets it.
func chownToFolderOwner(f *os.File) {
	if os.Geteuid() != 0 {
		return
	}
	dir, err := os.OpenRoot(filepath.Dir(f.Name()))
	if err != nil {
		return
	}
	defer dir.Close()
	folder, err := dir.Stat(".")
	if err != nil {
		return
	}
	current, err := dir.Lstat(filepath.Base(f.Name()))
	if err != nil {
		return
	}
	created, err := f.Stat()
	if err != nil || !os.SameFile(created, current) {
		return
	}
	to, is := sysStat(folder), sysStat(created)
	if to == nil || is == nil || to.Uid == 0 || is.Uid != 0 || !created.IsDir() && is.Nlink != 1 {
		return
	}
	_ = f.Chown(int(to.Uid), int(to.Gid))
}

func sysStat(st fs.FileInfo) *syscall.Stat_t {
	s, _ := st.Sys().(*syscall.Stat_t)
	return s
}

// OpenFile is os.OpenFile. What it makes, or finds as root's, is the folder's owner's.
func OpenFile(path string, flag int, perm fs.FileMode) (*os.File, error) {
	f, err := os.OpenFile(path, flag, perm)
	if err == nil {
		chownToFolderOwner(f)
	}
	return f, err
}

// CreateTemp is os.CreateTemp, for the folder's owner.
func CreateTemp(dir, pattern string) (*os.File, error) {
	f, err := os.CreateTemp(dir, pattern)
	if err == nil {
		chownToFolderOwner(f)
	}
	return f, err
}

// Mkdir is os.Mkdir, for the owner of the folder above.
func Mkdir(path string, perm fs.FileMode) error {
	if err := os.Mkdir(path, perm); err != nil {
		return err
	}
	chownFolder(path)
	return nil
}

// MkdirAll is os.MkdirAll: each folder that it makes is for the owner of the one above.
func MkdirAll(path string, perm fs.FileMode) error {
	if st, err := os.Stat(path); err == nil && st.IsDir() {
		return nil
	}
	if parent := filepath.Dir(path); parent != path {
		if err := MkdirAll(parent, perm); err != nil {
			return err
		}
	}
	err := Mkdir(path, perm)
	if errors.Is(err, fs.ErrExist) { // somebody was quicker, or it is no folder
		return os.MkdirAll(path, perm)
	}
	return err
}

// MkdirTemp is os.MkdirTemp, for the owner of dir.
func MkdirTemp(dir, pattern string) (string, error) {
	path, err := os.MkdirTemp(dir, pattern)
	if err == nil {
		chownFolder(path)
	}
	return path, err
}

func chownFolder(path string) {
	if os.Geteuid() != 0 {
		return
	}
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return
	}
	chownToFolderOwner(f)
	_ = f.Close() // nothing was written
}

// Ours reports whether the file at path, of which st is known, is one that this
// process could have made there: its own or, for root, the folder's owner's.
func Ours(path string, st fs.FileInfo) bool {
	s := sysStat(st)
	if s == nil {
		return false
	}
	if int(s.Uid) == os.Geteuid() {
		return true
	}
	folder, err := os.Stat(filepath.Dir(path))
	return err == nil && os.Geteuid() == 0 && sysStat(folder) != nil && sysStat(folder).Uid == s.Uid
}

// Same reports whether two files have the same owner.
func Same(a, b fs.FileInfo) bool {
	return sysStat(a) != nil && sysStat(b) != nil && sysStat(a).Uid == sysStat(b).Uid
}

// Links returns the number of hard links to a file.
func Links(st fs.FileInfo) int {
	if s := sysStat(st); s != nil {
		return int(s.Nlink)
	}
	return 1
}

// Whose tells the mode and the owner of a file, or of the nearest folder above it that
// can be looked at, and who asks: words to put behind an error.
func Whose(path string) string {
	p, st := nearestExisting(path)
	if st == nil {
		return fmt.Sprintf(" (%s does not exist)", filepath.Dir(path))
	}
	return fmt.Sprintf(" (%s: mode %s, owner uid %d, running as uid %d)", p, st.Mode(), sysStat(st).Uid, os.Geteuid())
}

func nearestExisting(path string) (string, fs.FileInfo) {
	for _, p := range []string{path, filepath.Dir(path)} {
		if st, err := os.Stat(p); err == nil && sysStat(st) != nil {
			return p, st
		}
	}
	return path, nil
}

// Explain adds to an error of a file that is not ours to open whose it is, and what to
// do. Any other error stays as it is.
func Explain(err error) error {
	var at *fs.PathError
	if !errors.Is(err, fs.ErrPermission) || !errors.As(err, &at) {
		return err
	}
	p, _ := nearestExisting(at.Path)
	return fmt.Errorf("%w%s: run the command as its owner, or run chown %d %s", err, Whose(at.Path), os.Geteuid(), p)
}
