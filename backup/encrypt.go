package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"filippo.io/age"
	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/backup/internal/fileio"
	"github.com/agentmbx/agentmbx/backup/internal/space"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ageHeader is the first line of every age file. Encryption is detected by it, not by the
// file name.
const ageHeader = "age-encryption.org/v1\n"

// encryptFile writes the file plain to path as an age file, durably, and returns the digest
// of what is on disk. The plain bytes must be those that were verified. If path is plain,
// the file is encrypted in place and needs no space for a second copy. On error the file
// at path is removed.
func encryptFile(ctx context.Context, path, plain, sum string, to []age.Recipient, progress func(done, total int64)) (out *fileio.Digest, err error) {
	in, st, err := fileio.OpenRegular(plain)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	flags := os.O_RDWR | os.O_CREATE | os.O_EXCL
	if path == plain {
		flags = os.O_RDWR | unix.O_NOFOLLOW
	}
	f, err := safefile.OpenOwned(path, flags, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err = errors.Join(err, f.Close()); err != nil {
			err = errors.Join(err, os.Remove(path))
		}
	}()
	read, written := fileio.NewDigest(), fileio.NewDigest()
	behind := &trailingWriter{w: &syncingWriter{f: f}, limit: &read.Size}
	w, err := age.Encrypt(io.MultiWriter(behind, written), to...)
	if err != nil {
		return nil, err
	}
	total := 2 * st.Size()
	if _, err := fileio.CopyStream(ctx, w, io.TeeReader(in, read), func(n int64) { progress(n, total) }); err != nil {
		return nil, err
	}
	if err := errors.Join(w.Close(), behind.flush(), f.Sync()); err != nil {
		return nil, err
	}
	if read.Hex() != sum {
		return nil, fmt.Errorf("%s changed during encryption", plain)
	}
	// The relay may have no identity to decrypt the file, so only check that it reads back
	// as written.
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	back := fileio.NewDigest()
	if _, err := fileio.CopyStream(ctx, back, f, func(n int64) { progress(total/2+n, total) }); err != nil {
		return nil, err
	}
	if back.Size != written.Size || back.Hex() != written.Hex() {
		return nil, fmt.Errorf("%s was not written correctly: %d of %d bytes read back; check the disk", path, back.Size, written.Size)
	}
	return back, nil
}

// trailingWriter holds back what would go beyond the first *limit bytes, so that it
// never overwrites input that has not been read. It buffers only age's overhead, 256 KiB
// per GiB.
type trailingWriter struct {
	w       io.Writer
	limit   *int64
	written int64
	held    bytes.Buffer
}

func (t *trailingWriter) Write(p []byte) (int, error) {
	t.held.Write(p)
	n, err := t.w.Write(t.held.Next(int(min(*t.limit-t.written, int64(t.held.Len())))))
	t.written += int64(n)
	return len(p), err
}

func (t *trailingWriter) flush() error {
	_, err := t.held.WriteTo(t.w)
	return err
}

// syncingWriter syncs every few megabytes. One sync of a whole large file would keep the
// store's commits waiting for seconds.
type syncingWriter struct {
	f     *os.File
	dirty int
}

func (s *syncingWriter) Write(p []byte) (int, error) {
	n, err := s.f.Write(p)
	s.dirty += n
	if err == nil && s.dirty >= 4<<20 {
		s.dirty, err = 0, s.f.Sync()
	}
	return n, err
}

// decryptedPrefix returns the name prefix of this relay's temporary decrypted copies, which
// SweepPartials removes.
func decryptedPrefix(key wire.PublicKey) string { return ".decrypted-" + shortKey(key) + "-" }

// decryptToTemp decrypts the age file at path to w and to a new private file in dir, whose
// name begins with prefix. The file is locked while it is open, so that a sweep skips it.
// The caller must remove and close it.
//
// The free space check uses the age file's size, which is never less than the plaintext's.
func decryptToTemp(ctx context.Context, path, dir, prefix string, ids []age.Identity, w io.Writer, progress func(done, total int64)) (plain *os.File, err error) {
	in, st, err := fileio.OpenRegular(path)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	if dir == "" {
		dir = tempDir()
	}
	file := &fileio.ErrorReader{Reader: in}
	r, err := age.Decrypt(file, ids...)
	if err != nil {
		return nil, file.ClassifyError(err)
	}
	if free, disk, err := safefile.Space(dir); err == nil && free < st.Size()+space.Reserved(disk)/2 {
		return nil, noSpaceError(dir, st.Size()+space.Reserved(disk)/2, free, "to decrypt the backup")
	}
	f, err := safefile.CreateTemp(dir, prefix+"*.partial") // mode 0600
	if err != nil {
		return nil, fmt.Errorf("decrypt: %w", err)
	}
	_ = lockFile(f) // the file is new, so this fails only on a file system without locks
	src := &fileio.ErrorReader{Reader: r}
	_, err = fileio.CopyStream(ctx, io.MultiWriter(f, w), src, func(n int64) { progress(n, st.Size()) })
	if src.Err != nil {
		err = file.ClassifyError(src.Err)
	}
	if err != nil {
		return nil, errors.Join(err, os.Remove(f.Name()), f.Close())
	}
	return f, nil
}
