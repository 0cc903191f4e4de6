package storage

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Check reports why Open would refuse the key or the store. It only
// reads. The store of a relay that crashed cannot be read that way, and is not checked.
func Check(ctx context.Context, s config.Settings) error {
	exists, err := sqlite.Exists(s.StoreDir)
	if err != nil {
		return err
	}
	private, _, keyErr := ReadKey(s, KeyReadOnly)
	key := private.Public()
	if errors.Is(keyErr, relay.ErrKeyLost) && !exists && s.RestoreFrom == "" {
		keyErr = nil // the start generates a key
	}
	switch migrated := checkMigrated(s.StoreDir); {
	case exists:
		var bound string
		bound, err = peekFingerprint(ctx, s.StoreDir)
		if relay.KeyStaged(s.StoreDir) {
			keyErr = nil // the start finishes an interrupted rekey
		} else if !key.IsZero() && bound != "" && key.Fingerprint() != bound {
			keyErr = fmt.Errorf("the store belongs to the relay key %s, not %s: check MBX_RELAY_KEY and relay.key", bound, key.Fingerprint())
		}
	case migrated != nil:
		err = migrated
	case !s.RestoresAtStart():
		err = errors.Join(sqlite.CheckInterruptedImport(s.StoreDir), backup.CheckInterruptedRestore(s.StoreDir), checkLostStore(ctx, s, key))
	}
	return errors.Join(keyErr, err)
}

// peekFingerprint returns the key that a store is bound to, or "" if it is unknown.
func peekFingerprint(ctx context.Context, dir string) (string, error) {
	if c, err := api.Dial(ctx, dir); err == nil {
		status, err := c.Status(ctx)
		return status.Fingerprint, err
	}
	f, err := sqlite.OpenFile(filepath.Join(dir, sqlite.FileName))
	if errors.Is(err, sqlite.ErrNotAtRest) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	return f.Info().RelayKey.Fingerprint(), f.Close()
}

// CheckDatabase reports why Open would refuse the key or the database.
func CheckDatabase(ctx context.Context, s config.Settings) error {
	var key wire.PublicKey
	if s.Key != "" { // Settings.CheckDatabase reports a missing key
		private, _, err := ReadKey(s, KeyReadOnly)
		if err != nil {
			return err
		}
		key = private.Public()
	}
	in, err := InfoOf(ctx, Locate(s))
	switch {
	case errors.Is(err, sqlite.ErrNoStore):
		return nil
	case err == nil && !key.IsZero() && in.RelayKey != key:
		return fmt.Errorf("the database belongs to the relay key %s, not %s: check MBX_RELAY_KEY and %s", in.RelayKey.Fingerprint(), key.Fingerprint(), config.EnvDatabaseURL)
	}
	return err
}

// optionalTimeout limits a query of the database that a command can do without.
const optionalTimeout = 5 * time.Second

// Available reports whether there is a store for the backup commands to use. They must
// work after a database is lost, so one that cannot be reached counts as none.
func Available(ctx context.Context, s config.Settings) (bool, error) {
	if s.DatabaseURL == "" {
		if exists, err := sqlite.Exists(s.StoreDir); exists || err != nil {
			return exists, err
		}
		return IsListening(ctx, s.StoreDir), nil // a replica's folder has no store
	}
	ctx, cancel := context.WithTimeout(ctx, optionalTimeout)
	defer cancel()
	exists, err := postgres.Exists(ctx, s.DatabaseURL)
	if err == nil {
		return exists, nil
	}
	return databaseLocation{s}.findReplica(ctx).ServesStore, nil // the server may have no connection to spare
}
