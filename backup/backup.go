package backup

import (
	"errors"
)

// Errors that callers can test for with [errors.Is].
var (
	// ErrBad means that a file is not a restorable backup. Its Report says why.
	ErrBad = errors.New("not a good backup")
	// ErrExists means that the destination file already exists.
	ErrExists = errors.New("the file exists")
	// ErrNoRoom means that there is not enough free disk space. No partial result is
	// kept.
	ErrNoRoom = errors.New("not enough disk space")
	// ErrEncrypted means that the backup is encrypted and no identity was given.
	ErrEncrypted = errors.New("the backup is encrypted: provide its age identity")
	// ErrNoKey means that a restore requires the relay's key, which is missing.
	ErrNoKey = errors.New("a restore requires the relay key, which is missing")
	// ErrRefused means that a safety check stopped the operation.
	ErrRefused = errors.New("refused")
)
