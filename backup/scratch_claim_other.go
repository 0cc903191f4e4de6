//go:build !linux

package backup

// F_OFD_SETLK and F_OFD_GETLK of macOS, which package unix does not define.
const (
	setLockCommand = 90
	getLockCommand = 92
)
