package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (l folderLocation) Check(ctx context.Context) error {
	errs := []error{l.checkStore(ctx), l.s.CheckIdentity()}
	if err := CheckWritable(l.s.StoreDir); err != nil {
		errs = append(errs, fmt.Errorf("store_dir: %w", err))
	}
	for _, file := range sqlite.Files(l.s.StoreDir) {
		if err := unix.Access(file, unix.R_OK|unix.W_OK); errors.Is(err, fs.ErrPermission) {
			errs = append(errs, fmt.Errorf("store_dir: cannot write to %s: %w", file, err))
		}
	}
	return errors.Join(errs...)
}

// checkStore reports why Open would refuse the key or the store. The store of a relay that
// crashed cannot be read without a change, and is not checked.
func (l folderLocation) checkStore(ctx context.Context) error {
	exists, err := sqlite.Exists(l.s.StoreDir)
	if err != nil {
		return err
	}
	private, _, keyErr := ReadKey(l.s, KeyReadOnly)
	key := private.Public()
	if errors.Is(keyErr, relay.ErrKeyLost) && !exists && l.s.RestoreFrom == "" {
		keyErr = nil // the start generates a key
	}
	if err := l.s.CheckSQLiteIntended(); err != nil && !exists {
		return errors.Join(keyErr, err)
	}
	switch migrated := checkMigrated(l.s.StoreDir); {
	case exists:
		var bound string
		bound, err = l.peekFingerprint(ctx)
		willRekey := asksForRekey(l.s, key) && bound == l.s.RekeyFrom
		if relay.KeyStaged(l.s.StoreDir) {
			keyErr = nil // the start finishes an interrupted rekey
		} else if !key.IsZero() && bound != "" && key.Fingerprint() != bound && !willRekey {
			keyErr = fmt.Errorf("the store belongs to the relay key %s, not %s: check MBX_RELAY_KEY and relay.key", bound, key.Fingerprint())
		}
	case migrated != nil:
		err = migrated
	case !l.s.RestoresAtStart():
		err = errors.Join(sqlite.CheckInterruptedImport(l.s.StoreDir), restore.CheckInterrupted(l.s.StoreDir), checkLostStore(ctx, l.s, key))
		err = cmp.Or(err, checkStoreExpected(l.s), l.s.CheckAuthorityChosen())
	}
	return errors.Join(keyErr, err)
}

func (l databaseLocation) Check(ctx context.Context) error {
	return errors.Join(l.s.CheckIdentity(), l.checkStore(ctx))
}

// checkStore reports why Open would refuse the key or the database.
func (l databaseLocation) checkStore(ctx context.Context) error {
	var key wire.PublicKey
	if l.s.Key != "" { // Settings.CheckDatabase reports a missing key
		private, _, err := ReadKey(l.s, KeyReadOnly)
		if err != nil {
			return err
		}
		key = private.Public()
	}
	in, err := InfoOf(ctx, l)
	switch {
	case errors.Is(err, store.ErrNoStore) && l.s.RestoresAtStart():
		return l.s.CheckRestoreSource()
	case errors.Is(err, store.ErrNoStore):
		return l.s.CheckAuthorityChosen()
	case err == nil && !key.IsZero() && in.RelayKey != key:
		return fmt.Errorf("the database belongs to the relay key %s, not %s: check MBX_RELAY_KEY and %s", in.RelayKey.Fingerprint(), key.Fingerprint(), config.EnvDatabaseURL)
	}
	return err
}

// CheckRestoreFrom reports a missing file in MBX_RELAY_RESTORE_FROM. It does not ask the bucket.
func CheckRestoreFrom(s config.Settings) error {
	name := s.RestoreSource()
	if name == "" || restore.IsLatest(name) || needsBucket(s) || restore.IsFile(filepath.Join(s.BackupDir, name)) {
		return nil
	}
	_, err := os.Stat(name)
	return err
}

// CheckWritable reports whether dir can be written to, or created.
func CheckWritable(dir string) error {
	dir = railway.NearestExisting(dir)
	if err := unix.Access(dir+"/.", unix.W_OK|unix.X_OK); err != nil {
		return fmt.Errorf("cannot write to %s: %w", dir, err)
	}
	return nil
}
