package backup

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// openRegular opens a regular file for reading. It does not follow a symbolic link or block
// on a named pipe.
func openRegular(path string) (*os.File, os.FileInfo, error) {
	f, err := safefile.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		if errors.Is(err, unix.ELOOP) {
			return nil, nil, fmt.Errorf("%s is a symbolic link", path)
		}
		return nil, nil, err
	}
	st, err := f.Stat()
	if err == nil && !st.Mode().IsRegular() {
		err = fmt.Errorf("%s is not a regular file", path)
	}
	if err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	return f, st, nil
}

// readSmall reads a file of at most limit bytes.
func readSmall(path string, limit int64) ([]byte, error) {
	f, _, err := openRegular(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return safefile.ReadAll(f, limit)
}

// writeNew creates, writes and syncs a small file, which must not exist.
func writeNew(path string, b []byte) error {
	f, err := safefile.OpenOwned(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}
	return safefile.Fill(f, b)
}

// renameNoReplace renames a file unless the new name exists. It uses a hard link, which
// cannot overwrite a file, and falls back to renameExclusive on file systems without
// links. named reports whether the new name was created, even if err is not nil.
func renameNoReplace(from, to string, remove func(string) error) (named bool, err error) {
	err = os.Link(from, to)
	if err == nil {
		return true, remove(from)
	}
	if _, statErr := os.Lstat(to); !errors.Is(statErr, fs.ErrNotExist) {
		err = fs.ErrExist
	} else if !errors.Is(err, fs.ErrExist) {
		err = renameExclusive(from, to)
	}
	if errors.Is(err, fs.ErrExist) {
		return false, fmt.Errorf("%w: %s: another process created it during the backup; choose another name", ErrExists, to)
	}
	return err == nil, err
}

// lockFile locks f exclusively until it is closed. It fails if the file is already locked.
func lockFile(f *os.File) error { return unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) }

// digest is a writer that counts and hashes its input.
type digest struct {
	n int64
	h hash.Hash
}

func newDigest() *digest { return &digest{h: sha256.New()} }

func (d *digest) Write(p []byte) (int, error) {
	d.n += int64(len(p))
	return d.h.Write(p)
}

func (d *digest) hex() string { return hex.EncodeToString(d.h.Sum(nil)) }

// copyStream copies r to w until EOF or until ctx ends. progress, which may be nil,
// receives the number of bytes copied.
func copyStream(ctx context.Context, w io.Writer, r io.Reader, progress func(done int64)) (n int64, err error) {
	buf := make([]byte, 256<<10)
	for {
		if err := ctx.Err(); err != nil {
			return n, err
		}
		m, err := r.Read(buf)
		if m > 0 {
			if _, err := w.Write(buf[:m]); err != nil {
				return n, err
			}
			n += int64(m)
			if progress != nil {
				progress(n)
			}
		}
		if err == io.EOF {
			return n, nil
		}
		if err != nil {
			return n, err
		}
	}
}

// hashFile copies the regular file at path to w and returns its digest.
func hashFile(ctx context.Context, path string, w io.Writer, progress func(done, total int64)) (*digest, error) {
	in, st, err := openRegular(path)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	sum := newDigest()
	_, err = copyStream(ctx, io.MultiWriter(w, sum), in, func(n int64) { progress(n, st.Size()) })
	return sum, err
}

func sameDevice(a, b string) bool {
	var sa, sb syscall.Stat_t
	return syscall.Stat(a, &sa) == nil && syscall.Stat(b, &sb) == nil && sa.Dev == sb.Dev
}

// sameFolder reports whether two paths lead to the same existing folder.
func sameFolder(a, b string) bool {
	sa, err := os.Stat(a)
	if err != nil {
		return false
	}
	sb, err := os.Stat(b)
	return err == nil && os.SameFile(sa, sb)
}

func isWritable(dir string) bool { return unix.Access(dir+"/.", unix.W_OK|unix.X_OK) == nil }

// isNotExist reports whether err says that nothing is at a path.
func isNotExist(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}
