//go:build !linux

package backup

import "os"

// renameExclusive replaces an existing file, so the caller must check the new name first.
func renameExclusive(from, to string) error { return os.Rename(from, to) }
