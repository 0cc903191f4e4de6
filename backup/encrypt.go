package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"filippo.io/age"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/backup/internal/fileio"
	"github.com/agentmbx/agentmbx/backup/internal/space"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ageHeader is the first line of every age file. Encryption is detected by it, not by the
// file name.
const ageHeader = "age-encryption.org/v1\n"

// encryption is how a verified copy of a store becomes an encrypted backup.
type encryption struct {
	recipients []age.Recipient
	compress   bool
	sum        string // SHA-256 of the bytes that were verified
	progress   func(done, total int64)
}

// encryptFile writes the file plain to path as an age file, durably, and returns the digest
// of what is on disk. If path is plain, the file is encrypted in place and needs no space for
// a second copy. On error the file at path is removed.
func (e encryption) encryptFile(ctx context.Context, path, plain string) (out *fileio.Digest, err error) {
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
	content, written := fileio.NewDigest(), fileio.NewDigest()
	behind := &trailingWriter{w: &syncingWriter{f: f}}
	w, err := age.Encrypt(io.MultiWriter(behind, written), e.recipients...)
	if err != nil {
		return nil, err
	}
	total := 2 * st.Size()
	read := func(to io.Writer) error {
		_, err := fileio.CopyStream(ctx, to, in, func(n int64) {
			behind.limit = n
			e.progress(n, total)
		})
		return err
	}
	if e.compress {
		err = compressChecked(w, content, st.Size(), read)
	} else {
		err = read(io.MultiWriter(w, content))
	}
	if err != nil {
		return nil, err
	}
	if err := errors.Join(w.Close(), behind.flush(), f.Truncate(written.Size), f.Sync()); err != nil {
		return nil, err
	}
	if content.Hex() != e.sum {
		return nil, fmt.Errorf("%s changed during encryption", plain)
	}
	// The relay may have no identity to decrypt the file, so only check that it reads back
	// as written.
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	back := fileio.NewDigest()
	scale := float64(st.Size()) / float64(written.Size)
	if _, err := fileio.CopyStream(ctx, back, f, func(n int64) { e.progress(total/2+int64(float64(n)*scale), total) }); err != nil {
		return nil, err
	}
	if back.Size != written.Size || back.Hex() != written.Hex() {
		return nil, fmt.Errorf("%s was not written correctly: %d of %d bytes read back; check the disk", path, back.Size, written.Size)
	}
	return back, nil
}

// compressChecked compresses to w the size bytes that read writes. It decompresses the result
// to check, as a restore would, so that the verification of those bytes covers the compression too.
func compressChecked(w, check io.Writer, size int64, read func(io.Writer) error) error {
	pipeOut, pipeIn := io.Pipe()
	compressor, err := fileio.Compress(io.MultiWriter(w, pipeIn), size)
	if err != nil {
		return err
	}
	var checker errgroup.Group
	checker.Go(func() error {
		plain, err := fileio.Decompress(pipeOut)
		if err == nil {
			_, err = io.Copy(check, plain)
		}
		if err != nil {
			err = fmt.Errorf("check the compressed copy: %w", err)
		}
		pipeOut.CloseWithError(err)
		return err
	})
	if err = read(compressor); err == nil {
		err = compressor.Close()
	}
	pipeIn.CloseWithError(err)
	return cmp.Or(err, checker.Wait())
}

// trailingWriter holds back what would go beyond the first limit bytes, so that it
// never overwrites input that has not been read. It buffers only one read and age's overhead,
// which is 256 KiB per GiB.
type trailingWriter struct {
	w       io.Writer
	limit   int64
	written int64
	held    bytes.Buffer
}

func (t *trailingWriter) Write(p []byte) (int, error) {
	t.held.Write(p)
	n, err := t.w.Write(t.held.Next(int(min(t.limit-t.written, int64(t.held.Len())))))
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

// decryptToTemp decrypts the backup to w and to a new private file in the scratch folder. The
// file is locked while it is open, so that a sweep skips it. The caller must remove and close it.
func (v *verification) decryptToTemp(ctx context.Context, w io.Writer) (*os.File, error) {
	in, st, err := fileio.OpenRegular(v.path)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	dir := v.Scratch
	if dir == "" {
		dir = tempDir()
	}
	plain, err := fileio.Decrypt(in, v.Identities, v.result.PlainBytesInManifest())
	if err != nil {
		return nil, err
	}
	size := max(plain.Size, st.Size())
	if free, disk, err := safefile.Space(dir); err == nil && free < size+scratchReserve(dir, disk) {
		return nil, noSpaceError(dir, size+scratchReserve(dir, disk), free, "to decrypt the backup")
	}
	f, err := safefile.CreateTemp(dir, decryptedPrefix(v.Key)+"*.partial") // mode 0600
	if err != nil {
		return nil, fmt.Errorf("decrypt: %w", err)
	}
	_ = lockFile(f) // the file is new, so this fails only on a file system without locks
	if _, err := fileio.CopyStream(ctx, io.MultiWriter(f, w), plain, func(n int64) { v.Progress("decrypt", n, size) }); err != nil {
		return nil, errors.Join(err, os.Remove(f.Name()), f.Close())
	}
	return f, nil
}

// scratchReserve returns the space that a decrypted copy must leave free in dir. A relay's folders
// need all the reserve for mail. The system's temporary folder serves machines that have no store.
func scratchReserve(dir string, disk int64) int64 {
	if dir == os.TempDir() {
		return space.Reserved(disk) / 2
	}
	return space.Reserved(disk)
}
