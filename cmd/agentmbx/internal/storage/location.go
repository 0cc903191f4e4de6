// Package storage locates, locks, opens, rekeys, imports and migrates a relay's store. It also locks
// the store for package restore, and decides which restore the variables ask for at a start.
//
// The store is an SQLite file in a folder, or a PostgreSQL database. [Locate] chooses between
// them, and the [Location] that it returns has every operation that differs. Each file has one
// subject, for both kinds of location unless its name ends in _folder or _database.
//
// [ReadKey] reads the relay's key. Errors have their kinds from package errkind.
package storage

import (
	"context"
	"log/slog"
	"time"

	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Location is the place of a relay's store, which need not exist yet.
type Location interface {
	// Shared reports whether several replicas may serve the store. Otherwise the process that
	// has the store open holds its lock, and no other can open it.
	Shared() bool

	// Open restores a backup if the settings ask for it, and opens or creates the store with
	// the relay's key. It also returns where the key was found.
	Open(ctx context.Context, o OpenOptions) (st service.Store, key wire.PrivateKey, keySource string, err error)
	// OpenExisting opens the store for a command, whatever its key. The error matches
	// store.ErrNoStore if there is none.
	OpenExisting(ctx context.Context) (service.Store, error)
	// RecordKeyMismatch stores an alert about a start with the given key, unless the store is
	// bound to that key.
	RecordKeyMismatch(ctx context.Context, given wire.PublicKey) error

	// FindRelay returns the relay that runs on this machine, if any.
	FindRelay(ctx context.Context) (RunningRelay, error)
	// ExplainStopped returns an error that explains why no relay serves the store,
	// and how to start one. noStore says that OpenExisting found none.
	ExplainStopped(ctx context.Context, noStore bool) error

	// Check reports the keys, identities and files that a relay could not use with the store.
	// It changes nothing.
	Check(ctx context.Context) error
	// CheckVolume refuses a start on Railway that would lose data, and warns of settings that
	// risk a later loss. It creates no file.
	CheckVolume(p railway.Platform, log *slog.Logger) error

	// Available reports whether there is a store for the backup commands to use.
	Available(ctx context.Context) (bool, error)
	// MayExist reports whether there may be a store, without connecting to a server.
	MayExist() bool
	// MayBeLocked reports whether a start may have to wait for the previous relay to exit.
	MayBeLocked() bool
	// PeekAuthority returns the private authority that the store remembers, or "". known is
	// false if that cannot be read without a lock or a connection to a server.
	PeekAuthority(ctx context.Context) (name string, known bool)
	// FormerKeys returns the fingerprints of the relay keys that the store had before key.
	FormerKeys(ctx context.Context, key wire.PublicKey) ([]string, error)
	// FindTraces returns what a replica's folders show of earlier stores with key.
	FindTraces(key wire.PublicKey, log *slog.Logger) []service.StoreTrace

	// peekStates returns the key and the named values of a store that this process has not
	// locked. With an error, it returns what it could read.
	peekStates(ctx context.Context, names ...string) (wire.PublicKey, map[string][]byte, error)
	// describe names the location in a sentence.
	describe() string
	// restore locks the store, runs c and finishes it.
	restore(ctx context.Context, c *restoreCommand) error
	// rekey implements [Rekey] for valid options.
	rekey(ctx context.Context, e cmdutil.Streams, o RekeyOptions) (RekeyResult, error)
}

// Locate returns the location that the settings select.
func Locate(s config.Settings) Location {
	if s.DatabaseURL != "" {
		return databaseLocation{s}
	}
	return folderLocation{s}
}

// folderLocation is an SQLite file in the store's folder.
type folderLocation struct{ s config.Settings }

func (folderLocation) Shared() bool       { return false }
func (l folderLocation) describe() string { return l.s.StoreDir }

// databaseLocation is a PostgreSQL database. The store's folder then has only the admin socket,
// temporary files and backups.
type databaseLocation struct{ s config.Settings }

func (databaseLocation) Shared() bool     { return true }
func (databaseLocation) describe() string { return "the PostgreSQL database" }

// lockedStore is a Location while this process has exclusive access to it, as a restore requires.
// It is a lockedFolder or a lockedDatabase.
type lockedStore interface {
	// target returns what a restore needs to replace the store.
	target() restore.Target
	// checkOtherBackend refuses a location without a store if the relay's store is in the other
	// kind of location.
	checkOtherBackend(ctx context.Context) error
	// restoredPaths returns when each MBX_RELAY_RESTORE_FROM was restored.
	restoredPaths(ctx context.Context) (map[string]time.Time, error)
}
