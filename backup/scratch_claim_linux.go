package backup

import "golang.org/x/sys/unix"

// The fcntl commands for open file description locks.
const (
	setLockCommand = unix.F_OFD_SETLK
	getLockCommand = unix.F_OFD_GETLK
)
