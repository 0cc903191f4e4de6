package fileio

import (
	"errors"
	"io"

	"filippo.io/age"
)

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
