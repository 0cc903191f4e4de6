package tables

import "errors"

// tagged is an error that is also another one, which its text does not tell.
type tagged struct {
	error
	also error
}

func (t *tagged) Unwrap() error        { return t.error }
func (t *tagged) Is(target error) bool { return target == t.also }

// Tag tags an error; nil stays nil.
func Tag(err, other error) error {
	if err == nil {
		return nil
	}
	return &tagged{err, other}
}

// ErrDamaged means that the stored data contradicts itself.
var ErrDamaged = errors.New("is damaged; restore a backup")
