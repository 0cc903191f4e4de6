package walvfs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync"
	"sync/atomic"
)

// ErrSyncFailed matches the error of a [Guard].
var ErrSyncFailed = errors.New("the disk failed a sync")

// Guard records the first failed sync of one database in this process. It is safe for
// concurrent use.
type Guard struct {
	file   fs.FileInfo
	users  int // guarded by guardsMu
	err    atomic.Pointer[error]
	failed chan struct{}
}

var (
	guardsMu sync.Mutex
	guards   []*Guard
)

// Watch returns the guard of the existing database at path. Call Release after closing
// the connections.
func Watch(path string) (*Guard, error) {
	file, err := os.Stat(path) // opening and closing the file would drop SQLite's locks
	if err != nil {
		return nil, err
	}
	guardsMu.Lock()
	defer guardsMu.Unlock()
	i := slices.IndexFunc(guards, func(g *Guard) bool { return os.SameFile(g.file, file) })
	if i < 0 {
		i, guards = len(guards), append(guards, &Guard{file: file, failed: make(chan struct{})})
	}
	guards[i].users++
	return guards[i], nil
}

// Release ends one use of g and returns Err. SQLite itself ignores a failure of the
// checkpoint that it makes when it closes a database.
func (g *Guard) Release() error {
	guardsMu.Lock()
	defer guardsMu.Unlock()
	if g.users--; g.users == 0 {
		guards = slices.DeleteFunc(guards, func(other *Guard) bool { return other == g })
	}
	return g.Err()
}

// Fail records that the file or folder at path could not be synced.
func (g *Guard) Fail(path string, cause error) {
	err := fmt.Errorf("%w of %s: %w; writing has stopped to protect what is stored: check the disk, then start again with the same files", ErrSyncFailed, path, cause)
	if g.err.CompareAndSwap(nil, &err) {
		close(g.failed)
	}
}

// Err returns the failure, or nil.
func (g *Guard) Err() error {
	if err := g.err.Load(); err != nil {
		return *err
	}
	return nil
}

// Explain replaces a transaction's error with the failed sync that caused it, if there is one.
func (g *Guard) Explain(err error) error {
	if err == nil || g.Err() == nil {
		return err
	}
	return errors.Join(errors.New("the last change may or may not be stored"), g.Err())
}

// Wait returns the failure as soon as a sync fails, or nil when ctx ends.
func (g *Guard) Wait(ctx context.Context) error {
	select {
	case <-g.failed:
		return g.Err()
	case <-ctx.Done():
		return nil
	}
}
