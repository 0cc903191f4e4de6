package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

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

// loadRestoreKey returns the relay's key. If the key is missing it returns zero, and the
// current store must identify the relay.
func loadRestoreKey(dir, secret string) (wire.PrivateKey, error) {
	key, _, err := relay.LoadKey(dir, secret, true)
	if errors.Is(err, relay.ErrKeyLost) {
		return wire.PrivateKey{}, nil
	}
	return key, WithKeyExitCode(secret, errkind.FromStore(err))
}

// WithKeyExitCode makes err a usage error if secret, the key from the environment, is
// malformed. The error does not quote the key.
func WithKeyExitCode(secret string, err error) error {
	if secret != "" && errors.Is(err, relay.ErrKeyFile) {
		return errkind.Usage(err)
	}
	return err
}

// readKeyFlag reads the key file given with --key.
func readKeyFlag(file string) (key wire.PrivateKey, err error) {
	key, err = relay.ReadKey(file)
	switch {
	case err == nil:
		return key, nil
	case isMissing(err):
		return key, errkind.NotFound(fmt.Errorf("--key: %w", err))
	case errors.Is(err, relay.ErrKeyFile):
		return key, errkind.Usage(fmt.Errorf("--key: %w", err))
	}
	return key, err
}

func BoundTo(ctx context.Context, st *sqlite.Store) (key wire.PublicKey, err error) {
	err = st.View(ctx, func(r store.Reader) error {
		in, err := r.Info()
		key = in.RelayKey
		return err
	})
	return key, err
}

func checkKey(bound, key wire.PublicKey) error {
	if bound != key {
		return fmt.Errorf("%w: it has %s, not %s: check MBX_RELAY_KEY and relay.key", sqlite.ErrOtherKey, bound.Fingerprint(), key.Fingerprint())
	}
	return nil
}

// FormerKeys returns the fingerprints of the relay keys that the store had before key.
func FormerKeys(ctx context.Context, s config.Settings, key wire.PublicKey) (list []string, err error) {
	if s.DatabaseURL == "" {
		return sqlite.FormerKeys(ctx, s.StoreDir, key)
	}
	ctx, cancel := context.WithTimeout(ctx, optionalTimeout)
	defer cancel()
	st, err := postgres.Open(ctx, postgres.Options{URL: s.DatabaseURL, CurrentURLs: s.CurrentURLs, Key: key})
	if err != nil {
		return nil, err
	}
	a, err := st.Access(ctx)
	return a.FormerKeys, errors.Join(err, st.Close())
}
