package restore

import (
	"context"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Target is the caller's exclusive access to the store that a restore replaces. That is the SQLite
// store in the store's folder, unless Database is set.
type Target struct {
	// Lock is the lock of the store's folder, or of the Database's. A restore does not release it.
	Lock *sqlite.Lock
	// HadLock says that no relay can be serving the store without the lock, as when relay.lock
	// existed before the caller took it.
	HadLock bool
	// Serving is the store if this process has it open, and so has its lock. Only a [Plan] allows
	// that. It then also requires the free space that the store needs for mail.
	Serving  *sqlite.Store
	Database Database
}

// Database is a store in a database server. A restore works on a copy of it, which it then keeps
// as a file in the rollback folder.
type Database interface {
	// Exists reports whether the database has a store.
	Exists() bool
	// State returns a named value of that store, or store.ErrNotFound.
	State(ctx context.Context, name string) ([]byte, error)
	// Folder returns a temporary folder inside the store's folder. The caller removes it.
	Folder() string
	// ExportStore writes a full copy of the store to Folder, named as in a store's folder. It
	// refuses a store of another key, unless key is zero.
	ExportStore(ctx context.Context, key wire.PublicKey, progress func(stage string, done, total int64)) error
	// ReplaceStore loads the store from a file. The caller must make the change permanent only if
	// the restore succeeds.
	ReplaceStore(ctx context.Context, path string, progress func(stage string, done, total int64)) error
}

// HasStore reports whether there is a store to replace.
func (o *Options) HasStore() (bool, error) {
	switch {
	case o.Database != nil:
		return o.Database.Exists(), nil
	case o.Serving != nil:
		return true, nil
	}
	return sqlite.Exists(o.StoreDir)
}

// readState returns a named value of an existing store, or store.ErrNotFound.
func (o *Options) readState(ctx context.Context, name string) ([]byte, error) {
	switch {
	case o.Database != nil:
		return o.Database.State(ctx, name)
	case o.Serving != nil:
		return store.View(ctx, o.Serving, func(r store.Reader) ([]byte, error) { return r.State(name) })
	}
	return sqlite.StateAtRest(o.StoreDir, name)
}

// currentDir returns the folder that has the store to replace, or its copy.
func (o *Options) currentDir() string {
	if o.Database != nil {
		return o.Database.Folder()
	}
	return o.StoreDir
}
