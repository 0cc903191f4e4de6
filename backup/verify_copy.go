package backup

import (
	"context"
	"io"
)

// Copying makes a verification write the copy that a restore needs, and check that copy.
type Copying struct {
	// Stream, if set, is read instead of the file.
	Stream *Stream
	// Cache, if set, has the results that need not be computed again.
	Cache *CheckCache
	// DecryptTo writes an encrypted backup or a Stream, unencrypted, to a file that it keeps and
	// to plain. r has the backup's size and hash. It returns the file's path.
	DecryptTo func(r Report, plain io.Writer) (string, error)
	// CopyTo calls read once to read an unencrypted file of size bytes. If it keeps a copy, it
	// returns the copy's path, and the remaining checks read that.
	CopyTo func(size int64, read func(io.Writer) error) (string, error)
}

// VerifyCopy is like [Verify], but leaves a copy of the backup as c describes.
func VerifyCopy(ctx context.Context, path string, o VerifyOptions, c Copying) (Report, error) {
	return (&verification{VerifyOptions: o, Copying: c, path: path}).runAndReport(ctx)
}

// A Stream is a backup that is read without a file, and so without the space for one.
type Stream struct {
	Manifest Manifest
	// Copy writes the backup to w, and fails unless it matches Manifest. It may be called again.
	Copy func(ctx context.Context, w io.Writer) error
}

// Open starts reading the backup.
func (s *Stream) Open(ctx context.Context) io.ReadCloser {
	ctx, cancel := context.WithCancel(ctx)
	r, w := io.Pipe()
	done := make(chan struct{})
	go func() {
		defer close(done)
		w.CloseWithError(s.Copy(ctx, w))
	}()
	return streamReader{r, cancel, done}
}

type streamReader struct {
	*io.PipeReader
	cancel func()
	done   <-chan struct{}
}

func (r streamReader) Close() error {
	r.cancel()
	err := r.PipeReader.Close()
	<-r.done
	return err
}

// checkStream is runChecks for a stream. It reads the backup once, into the file of v.DecryptTo.
func (v *verification) checkStream(ctx context.Context, m Manifest) error {
	text, err := m.encode()
	if err == nil {
		m, err = parseManifest(text) // which checks it as a file's, and sets its key
	}
	if err != nil {
		return err
	}
	v.encrypted = m.Encrypted
	v.result.Receipt, v.result.Bytes, v.result.SHA256, v.result.Encrypted = &m, m.Bytes, m.SHA256, m.Encrypted
	var kept string
	read := func(plain io.Writer) (err error) {
		kept, err = v.DecryptTo(v.result, plain)
		return err
	}
	if m.Encrypted {
		err = v.checkDecryption(read)
	} else {
		err = read(&v.checksum)
	}
	if err != nil {
		return err
	}
	return v.openStore(ctx, kept, func() {})
}
