package sqlite

import "github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"

// Damaged reports whether err shows that a file is damaged or is not a store. It returns
// false for ErrNeedsImport, and for errors of the disk, of permissions and of free space.
func Damaged(err error) bool { return dbfile.Damaged(err) }

// Unwritable reports whether err comes from a failing or full disk or from a file's
// permissions, and not from the file's contents.
func Unwritable(err error) bool { return dbfile.Unwritable(err) }
