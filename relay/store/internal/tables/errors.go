package tables

import "errors"

// taggedError is an error that also matches another one.
type taggedError struct {
	error
	also error
}

func (t *taggedError) Unwrap() error        { return t.error }
func (t *taggedError) Is(target error) bool { return target == t.also }

// Tag returns err, with its text unchanged, as an error that also matches other. Nil stays nil.
func Tag(err, other error) error {
	if err == nil {
		return nil
	}
	return &taggedError{err, other}
}

// ErrStop ends a Query early without failing the connection.
var ErrStop = errors.New("enough rows")
