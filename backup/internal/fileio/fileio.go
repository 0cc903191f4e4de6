// Package fileio reads, copies, hashes, compresses and decrypts the files of backups and restores.
package fileio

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

// OpenRegular opens a regular file for reading. It does not follow a symbolic link or block
// on a named pipe.
func OpenRegular(path string) (*os.File, os.FileInfo, error) {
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

// ReadSmall reads a file of at most limit bytes.
func ReadSmall(path string, limit int64) ([]byte, error) {
	f, _, err := OpenRegular(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return safefile.ReadAll(f, limit)
}

// WriteNew creates, writes and syncs a small file, which must not exist.
func WriteNew(path string, b []byte) error {
	f, err := safefile.OpenOwned(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}
	return safefile.Fill(f, b)
}

// IsNotExist reports whether err says that nothing is at a path.
func IsNotExist(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// Digest is a writer that counts and hashes its input.
type Digest struct {
	Size int64
	h    hash.Hash
}

// NewDigest returns an empty SHA-256 digest.
func NewDigest() *Digest { return &Digest{h: sha256.New()} }

func (d *Digest) Write(p []byte) (int, error) {
	d.Size += int64(len(p))
	return d.h.Write(p)
}

// Hex returns the hash in lowercase hex.
func (d *Digest) Hex() string { return hex.EncodeToString(d.h.Sum(nil)) }

// CopyStream copies r to w until EOF or until ctx ends. progress, which may be nil,
// receives the number of bytes copied.
func CopyStream(ctx context.Context, w io.Writer, r io.Reader, progress func(done int64)) (n int64, err error) {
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

// HashFile copies the regular file at path to w and returns its digest.
func HashFile(ctx context.Context, path string, w io.Writer, progress func(done, total int64)) (*Digest, error) {
	in, st, err := OpenRegular(path)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	sum := NewDigest()
	_, err = CopyStream(ctx, io.MultiWriter(w, sum), in, func(n int64) { progress(n, st.Size()) })
	return sum, err
}
