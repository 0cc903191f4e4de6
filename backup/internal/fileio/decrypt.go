package fileio

import (
	"bufio"
	"errors"
	"fmt"
	"io"

	"filippo.io/age"
)

// Decrypted reads the SQLite file in an encrypted backup, whether or not it is compressed.
type Decrypted struct {
	// Size is the size of the SQLite file if it is compressed. Otherwise it is 0, and the
	// SQLite file is smaller than the backup.
	Size int64

	file  ErrorReader
	plain io.Reader
}

// Decrypt starts to read the age file r. plainBytes is the size of the SQLite file according to a
// manifest, or 0. Each error, also from Read, is an error of r or a [DecryptError].
func Decrypt(r io.Reader, ids []age.Identity, plainBytes int64) (*Decrypted, error) {
	d := &Decrypted{file: ErrorReader{Reader: r}}
	if err := d.open(ids, plainBytes); err != nil {
		return nil, d.file.ClassifyError(err)
	}
	return d, nil
}

func (d *Decrypted) open(ids []age.Identity, plainBytes int64) error {
	decrypted, err := age.Decrypt(&d.file, ids...)
	if err != nil {
		return err
	}
	content := bufio.NewReader(decrypted)
	start, err := content.Peek(len(zstdMagic))
	if err != nil && err != io.EOF {
		return err
	}
	if string(start) != zstdMagic {
		d.plain = content
		return nil
	}
	plain, err := Decompress(content)
	if err != nil {
		return err
	}
	if plainBytes != 0 && plain.Size != plainBytes {
		return fmt.Errorf("it expands to %d bytes; the manifest says %d", plain.Size, plainBytes)
	}
	d.Size, d.plain = plain.Size, plain
	return nil
}

func (d *Decrypted) Read(p []byte) (int, error) {
	n, err := d.plain.Read(p)
	if err != nil && err != io.EOF {
		return n, d.file.ClassifyError(err)
	}
	return n, err
}

// DecryptError means that an age file is damaged or that no identity matches it.
type DecryptError struct{ err error }

func (e *DecryptError) Unwrap() error { return e.err }

// ForOtherIdentity reports whether decryption failed because no identity matched.
func (e *DecryptError) ForOtherIdentity() bool {
	return errors.As(e.err, new(*age.NoIdentityMatchError))
}

func (e *DecryptError) Error() string {
	switch {
	case e.ForOtherIdentity():
		return "none of the given age identities can decrypt it"
	case errors.Is(e.err, io.ErrUnexpectedEOF) || errors.Is(e.err, io.EOF):
		return "the age file is truncated"
	}
	return "the age file is damaged: " + e.err.Error()
}

// ErrorReader records a read error, to distinguish it from a write error during a copy.
type ErrorReader struct {
	Reader io.Reader
	Err    error
}

// ClassifyError returns the read error behind an error of decryption, or else a [DecryptError].
func (e *ErrorReader) ClassifyError(err error) error {
	if e.Err != nil {
		return e.Err
	}
	return &DecryptError{err}
}

func (e *ErrorReader) Read(p []byte) (int, error) {
	n, err := e.Reader.Read(p)
	if err != nil && err != io.EOF {
		e.Err = err
	}
	return n, err
}
