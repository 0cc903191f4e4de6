package tables

import "errors"

// tagged is an error that also matches another one.
type tagged struct {
	error
	also error
}

func (t *tagged) Unwrap() error        { return t.error }
func (t *tagged) Is(target error) bool { return target == t.also }

// Tag returns err, with its text unchanged, as an error that also matches other. Nil stays nil.
func Tag(err, other error) error {
	if err == nil {
		return nil
	}
	return &tagged{err, other}
}

// ErrDamaged means that the stored data contradicts itself.
var ErrDamaged = errors.New("is damaged; restore a backup")

// ErrStop ends a Query early without failing the connection.
var ErrStop = errors.New("enough rows")
