package safefile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// chownToFolderOwner gives f, a file or folder that this process created, to the owner of
// its parent folder. It does nothing unless the process is root. If chown fails, f stays
// root's, and a user who cannot open it gets an error that explains why.
//
// The folder's owner may be hostile and may have replaced the file. f is therefore changed
// only if root owns it, it has no other hard link, and its name is in the same folder whose
// owner receives it.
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
	if to == nil || is == nil || to.Uid == 0 || is.Uid != 0 {
		return
	}
	if !created.IsDir() && is.Nlink != 1 { // a hard link to a file elsewhere
		return
	}
	_ = f.Chown(int(to.Uid), int(to.Gid))
}

func sysStat(st fs.FileInfo) *syscall.Stat_t {
	s, _ := st.Sys().(*syscall.Stat_t)
	return s
}

// OpenOwned is like [OpenFile]. Under root, it gives a new or root-owned file to the
// folder's owner.
func OpenOwned(path string, flag int, perm fs.FileMode) (*os.File, error) {
	f, err := OpenFile(path, flag, perm)
	if err == nil {
		chownToFolderOwner(f)
	}
	return f, err
}

// CreateTemp is like os.CreateTemp. Under root, it gives the file to dir's owner.
func CreateTemp(dir, pattern string) (*os.File, error) {
	f, err := os.CreateTemp(dir, pattern)
	if err == nil {
		chownToFolderOwner(f)
	}
	return f, err
}

// Mkdir is like os.Mkdir. Under root, it gives the folder to its parent's owner.
func Mkdir(path string, perm fs.FileMode) error {
	if err := os.Mkdir(path, perm); err != nil {
		return err
	}
	chownFolder(path)
	return nil
}

// MkdirAll is like os.MkdirAll. Under root, it gives each new folder to its parent's owner.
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
	if errors.Is(err, fs.ErrExist) { // created concurrently, or not a folder
		return os.MkdirAll(path, perm)
	}
	return err
}

// MkdirTemp is like os.MkdirTemp. Under root, it gives the folder to dir's owner.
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

// IsOurs reports whether this process could have created the file at path, which st
// describes. The file must belong to the current user or, under root, to the folder's
// owner.
func IsOurs(path string, st fs.FileInfo) bool {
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

// SameOwner reports whether two files have the same owner.
func SameOwner(a, b fs.FileInfo) bool {
	return sysStat(a) != nil && sysStat(b) != nil && sysStat(a).Uid == sysStat(b).Uid
}

// Links returns the number of hard links to a file.
func Links(st fs.FileInfo) int {
	if s := sysStat(st); s != nil {
		return int(s.Nlink)
	}
	return 1
}

// DescribeOwner returns a suffix for an error message. It gives the current user ID, and the mode
// and owner of path or of its nearest accessible parent.
func DescribeOwner(path string) string {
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

// ExplainOwner adds the file's owner and a suggested fix to a permission error. It returns other
// errors unchanged.
func ExplainOwner(err error) error {
	var at *fs.PathError
	if !errors.Is(err, fs.ErrPermission) || !errors.As(err, &at) {
		return err
	}
	p, _ := nearestExisting(at.Path)
	return fmt.Errorf("%w%s: run the command as its owner, or run chown %d %s", err, DescribeOwner(at.Path), os.Geteuid(), p)
}
