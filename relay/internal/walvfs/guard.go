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

	"github.com/agentmbx/agentmbx/relay/internal/claim"
)

// ErrSyncFailed matches the error of a [Guard] after a failed sync.
var ErrSyncFailed = errors.New("the disk failed a sync")

// Guard records the first failed sync or lost claim of one database in this process. It
// is safe for concurrent use.
type Guard struct {
	file   fs.FileInfo
	users  int // guarded by guardsMu
	err    atomic.Pointer[error]
	failed chan struct{}
	claims atomic.Pointer[[]*claim.Claim] // nil on a local disk; changed under guardsMu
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

// Require makes every access to the database depend on c, until the returned function is called.
func (g *Guard) Require(c *claim.Claim) (forget func()) {
	if c == nil {
		return func() {}
	}
	g.editClaims(func(list []*claim.Claim) []*claim.Claim { return append(list, c) })
	return func() {
		g.editClaims(func(list []*claim.Claim) []*claim.Claim {
			return slices.DeleteFunc(list, func(other *claim.Claim) bool { return other == c })
		})
	}
}

func (g *Guard) editClaims(edit func([]*claim.Claim) []*claim.Claim) {
	guardsMu.Lock()
	defer guardsMu.Unlock()
	g.claims.Store(new(edit(slices.Clone(g.requiredClaims()))))
}

func (g *Guard) requiredClaims() []*claim.Claim {
	if list := g.claims.Load(); list != nil {
		return *list
	}
	return nil
}

// claimLost reports whether another machine has taken the database over, and records that.
func (g *Guard) claimLost() bool {
	for _, c := range g.requiredClaims() {
		if err := c.Check(); err != nil {
			g.record(err)
			return true
		}
	}
	return false
}

// Release ends one use of g and returns Err. SQLite itself ignores a failure of the
// checkpoint that it makes when it closes a database.
func (g *Guard) Release() error {
	guardsMu.Lock()
	if g.users--; g.users == 0 {
		guards = slices.DeleteFunc(guards, func(other *Guard) bool { return other == g })
	}
	guardsMu.Unlock()
	return g.Err()
}

// Fail records that the file or folder at path could not be synced.
func (g *Guard) Fail(path string, cause error) {
	g.record(fmt.Errorf("%w of %s: %w; writing has stopped to protect what is stored: check the disk, then start again with the same files", ErrSyncFailed, path, cause))
}

func (g *Guard) record(err error) {
	if g.err.CompareAndSwap(nil, &err) {
		close(g.failed)
	}
}

// Err returns the failure, or nil.
func (g *Guard) Err() error {
	g.claimLost()
	if err := g.err.Load(); err != nil {
		return *err
	}
	return nil
}

// Explain replaces a transaction's error with the failure that caused it, if there is one.
func (g *Guard) Explain(err error) error {
	if err == nil || g.Err() == nil {
		return err
	}
	return errors.Join(errors.New("the last change may or may not be stored"), g.Err())
}

// Wait returns the failure as soon as it is recorded, or nil when ctx ends.
func (g *Guard) Wait(ctx context.Context) error {
	select {
	case <-g.failed:
		return g.Err()
	case <-ctx.Done():
		return nil
	}
}
