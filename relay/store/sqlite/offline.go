package sqlite

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/walvfs"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Checkpoint applies the WAL or recovers the journal of the database at path, leaving a
// single file. No process may have it open. After a crash, or an error for which Unwritable
// is true, the store's contents are intact, whether or not it was checkpointed.
func Checkpoint(path string) (err error) {
	if _, err := dbfile.CheckFormat(path); err != nil {
		return err
	}
	return dbfile.With(path, []string{"synchronous(full)", "busy_timeout(5000)", "trusted_schema(off)"}, removeWAL)
}

// removeWAL checkpoints the whole WAL and switches the database to a rollback journal.
func removeWAL(c *tables.Conn) error {
	if err := c.Query(func(r tables.Row) error {
		if r.Int(0) != 0 {
			return store.ErrBusy
		}
		return nil
	}, "PRAGMA wal_checkpoint(TRUNCATE)"); err != nil {
		return err
	}
	mode := ""
	// The change is committed after its row is returned, so One would miss a failure.
	if err := c.Query(func(r tables.Row) error { mode = r.Text(0); return nil }, "PRAGMA journal_mode = delete"); err != nil {
		return err
	}
	if mode != "delete" {
		return fmt.Errorf("%w: its journal mode is %q", dbfile.ErrNotCheckpointed, mode)
	}
	return nil
}

// RestoredPaths returns the paths that MBX_RELAY_RESTORE_FROM restored into the store in
// dir, with their times, or nil if there is no store. The caller must hold the store's
// lock, and the store must be closed.
func RestoredPaths(dir string) (paths map[string]time.Time, err error) {
	exists, err := Exists(dir)
	if err != nil || !exists {
		return nil, err
	}
	err = readOffline(dir, func(r tables.Reader) error {
		in, err := r.Info()
		if err != nil || in.Schema < 2 {
			return err
		}
		paths, err = dbfile.RestoredPaths(r)
		return err
	})
	return paths, err
}

// InfoAtRest returns the metadata of the store in dir, whatever its key and schema. The
// caller must hold the store's lock, and the store must be closed.
func InfoAtRest(dir string) (in store.Info, err error) {
	err = readOffline(dir, func(r tables.Reader) (err error) { in, err = r.Info(); return err })
	return in, err
}

// SupportedInfoAtRest is like InfoAtRest, but returns ErrNewerSchema if this version cannot serve
// the store.
func SupportedInfoAtRest(dir string) (store.Info, error) {
	in, err := InfoAtRest(dir)
	if err != nil {
		return in, err
	}
	return in, dbfile.TranslateError(dbfile.CheckSchema(in.Schema), filepath.Join(dir, FileName))
}

// Inspect reports whether Open would refuse the store in dir with ErrNotAStore, ErrNewerSchema or
// ErrOtherKey. The zero key accepts any. Inspect requires no lock, and creates and changes no file.
// The Info is zero if there is no store, or if only Open can find out more.
func Inspect(dir string, key wire.PublicKey) (store.Info, error) {
	if exists, _ := Exists(dir); !exists { // Open reports the error
		return store.Info{}, nil
	}
	return dbfile.Inspect(filepath.Join(dir, FileName), key)
}

// CheckFolder is like [Inspect] for a store with any key.
func CheckFolder(dir string) error {
	_, err := Inspect(dir, wire.PublicKey{})
	return err
}

// CheckNotTypeScript returns ErrNeedsImport if the file at path is the store or a backup of a
// TypeScript relay, and otherwise nil. It creates and changes no file.
func CheckNotTypeScript(path string) error { return dbfile.CheckNotTypeScript(path) }

// readOffline reads a closed store, including the commits in its WAL.
func readOffline(dir string, fn func(tables.Reader) error) (err error) {
	path := filepath.Join(dir, FileName)
	read := func(c *tables.Conn) error { return fn(tables.Reader{Conn: c}) }
	if err := CheckFolder(dir); errors.Is(err, store.ErrNewerSchema) {
		return dbfile.ReadRefused(path, read)
	} else if err := cmp.Or(err, dbfile.CheckHeader(path)); err != nil {
		return err
	}
	guard, err := walvfs.Watch(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, guard.Release()) }() // closing checkpoints the WAL
	// SQLite reads a WAL only if it can write the WAL's index.
	return dbfile.With(path, []string{"query_only(on)", "busy_timeout(5000)", "trusted_schema(off)"}, read)
}

// MakeFolder creates a store's folder and its missing parents, and makes them durable. A
// store is lost with its folder if a power cut undoes the mkdir.
func MakeFolder(dir string) error {
	if err := safefile.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return safefile.SyncParents(dir)
}

// Sidecars returns the WAL, WAL index and journal files that exist beside the database at path.
func Sidecars(path string) (list []string, err error) {
	for _, suffix := range []string{"-wal", "-shm", "-journal"} {
		switch _, err := os.Lstat(path + suffix); {
		case err == nil:
			list = append(list, path+suffix)
		case !errors.Is(err, os.ErrNotExist):
			return nil, err
		}
	}
	return list, nil
}

// StateAtRest returns a row of the state of the store in dir, or store.ErrNotFound. The
// caller must hold the store's lock, and the store must be closed.
func StateAtRest(dir, name string) (value []byte, err error) {
	err = readOffline(dir, func(r tables.Reader) error {
		in, err := r.Info()
		if err != nil {
			return err
		}
		if in.Schema < 2 {
			return store.ErrNotFound
		}
		value, err = r.State(name)
		return err
	})
	return value, err
}
