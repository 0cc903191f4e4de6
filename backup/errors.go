package backup

import (
	"errors"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// Errors that callers can test for with [errors.Is].
var (
	// ErrBad means that a file is not a restorable backup. Its Report says why.
	ErrBad = errors.New("not a good backup")
	// ErrUnchecked means that a backup could not be checked, and may be intact. The
	// error names the cause.
	ErrUnchecked = errors.New("could not be checked")
	// ErrExists means that the destination file already exists.
	ErrExists = errors.New("the file exists")
	// ErrNoSpace means that there is not enough free disk space. No partial result is
	// kept.
	ErrNoSpace = errors.New("not enough disk space")
	// ErrEncrypted means that the backup is encrypted and no identity was given.
	ErrEncrypted = errors.New("the backup is encrypted: provide its age identity")
	// ErrNoKey means that a restore requires the relay's key, which is missing.
	ErrNoKey = errors.New("a restore requires the relay key, which is missing")
	// ErrRefused means that a safety check stopped the operation. Unlike other errors of its
	// kind, it concerns the backups or their folder, and not the request.
	ErrRefused = fmt.Errorf("%w", errkind.ErrRefused)
)

// Damaged reports whether err shows that a backup itself is at fault. It is false for an
// [ErrBad] that only says that this program cannot restore the file as it is.
func Damaged(err error) bool {
	return errors.Is(err, ErrBad) && !errors.Is(err, ErrUnchecked) && !errors.Is(err, ErrOtherIdentity)
}

// ErrOtherIdentity means that none of the given identities decrypts the backup, which
// may still be good. Such an error also matches [ErrBad].
var ErrOtherIdentity = errors.New("the backup is encrypted to another identity")

// otherIdentityError matches [ErrBad], because the file cannot be restored, but its message
// says that the file may be intact.
type otherIdentityError struct{ file string }

func (e *otherIdentityError) Error() string {
	return e.file + " cannot be decrypted with these identities, but may be intact: use the age identity that it was encrypted to"
}

func (e *otherIdentityError) Unwrap() error { return ErrBad }

func (*otherIdentityError) Is(target error) bool { return target == ErrOtherIdentity }
