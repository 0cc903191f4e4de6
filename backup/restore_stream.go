package backup

import (
	"context"
	"io"
)

// A Stream is a backup that [Preview] reads without a file, and so without the space for one.
type Stream struct {
	Manifest Manifest
	// Copy writes the backup to w, and fails unless it matches Manifest. It may be called again.
	Copy func(ctx context.Context, w io.Writer) error
}

// openSource opens the backup to restore, and returns its size.
func (job *restoreJob) openSource(ctx context.Context) (io.ReadCloser, int64, error) {
	if job.Stream != nil {
		return job.Stream.open(ctx), job.Stream.Manifest.Bytes, nil
	}
	file, info, err := openRegular(job.File)
	if err != nil {
		return nil, 0, err
	}
	return file, info.Size(), nil
}

func (s *Stream) open(ctx context.Context) io.ReadCloser {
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

// checkStream is runChecks for a stream. It reads the backup once, into the file of v.decryptTo.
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
		kept, err = v.decryptTo(plain)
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
