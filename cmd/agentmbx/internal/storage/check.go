package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay"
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
	key, keyErr := peekKey(s, exists || s.RestoreFrom != "")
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
	case s.RestoreFrom == "" && !s.RestoreIfEmpty:
		err = errors.Join(sqlite.CutImport(s.StoreDir), backup.CheckInterruptedRestore(s.StoreDir), checkLostStore(ctx, s, key))
	}
	return errors.Join(keyErr, err)
}

// peekKey returns the relay's key, or zero if it has none yet.
func peekKey(s config.Settings, required bool) (wire.PublicKey, error) {
	key, err := relay.ReadKey(filepath.Join(s.StoreDir, relay.KeyFile))
	if s.Key != "" {
		key, _, err = relay.LoadKey(s.StoreDir, s.Key, true)
	}
	switch {
	case !errors.Is(err, fs.ErrNotExist):
		return key.Public(), err
	case required:
		return wire.PublicKey{}, fmt.Errorf("%w: put relay.key back into %s or set MBX_RELAY_KEY", relay.ErrKeyLost, s.StoreDir)
	}
	return wire.PublicKey{}, nil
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
