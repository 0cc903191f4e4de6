package storage

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// KeyAccess says what [ReadKey] may change in the store's folder.
type KeyAccess int

const (
	// KeyReadOnly changes no file.
	KeyReadOnly KeyAccess = iota
	// KeyExisting makes relay.key private, and removes the partial key files of a crash. In the
	// folder of another program or of a newer version, it is like KeyReadOnly.
	KeyExisting
	// keyOrNew is like KeyExisting, but generates relay.key if the relay has no key.
	keyOrNew
)

// ReadKey returns the relay's key, from MBX_RELAY_KEY or else relay.key, and where it was
// found. The error matches relay.ErrKeyLost if there is none, and relay.ErrKeyFile if it is
// malformed.
func ReadKey(s config.Settings, access KeyAccess) (key wire.PrivateKey, source string, err error) {
	if s.Key == "" && access == KeyExisting && sqlite.CheckFolder(s.StoreDir) != nil {
		access = KeyReadOnly
	}
	if s.Key != "" || access != KeyReadOnly {
		return relay.LoadKey(s.StoreDir, s.Key, access != keyOrNew)
	}
	source = filepath.Join(s.StoreDir, relay.KeyFile)
	key, err = relay.ReadKey(source)
	if isMissing(err) {
		err = fmt.Errorf("%w: put relay.key back into %s or set MBX_RELAY_KEY", relay.ErrKeyLost, s.StoreDir)
	}
	return key, source, err
}

// OptionalKey calls [ReadKey] for a command that can do without the key. It returns zero if
// there is none.
func OptionalKey(s config.Settings) (wire.PrivateKey, error) {
	key, _, err := ReadKey(s, KeyExisting)
	if errors.Is(err, relay.ErrKeyLost) {
		return wire.PrivateKey{}, nil
	}
	return key, classifyKeyError(s, err)
}

// classifyKeyError makes an error of [ReadKey] a usage error if MBX_RELAY_KEY is malformed.
func classifyKeyError(s config.Settings, err error) error {
	if s.Key != "" && errors.Is(err, relay.ErrKeyFile) {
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

// BoundTo returns the public key that an open store is bound to.
func BoundTo(ctx context.Context, st *sqlite.Store) (wire.PublicKey, error) {
	in, err := store.View(ctx, st, store.Reader.Info)
	return in.RelayKey, err
}

// FolderKey returns the public key that the store in dir is bound to. It asks the running
// relay, or else reads the store's file.
func FolderKey(ctx context.Context, dir string) (pub wire.PublicKey, err error) {
	if c, _ := Dial(ctx, dir); c != nil { // after an error, the file is read
		st, err := c.Status(ctx)
		if err != nil {
			return pub, fmt.Errorf("ask the relay for its key: %w", err)
		}
		return wire.ParsePublicKey(st.Key)
	}
	lock, err := sqlite.AcquireLock(ctx, dir, 0, nil)
	switch {
	case errors.As(err, new(*sqlite.LockedError)):
		return pub, err
	case err != nil: // in a read-only folder, only a cleanly closed database can be read
		f, openErr := sqlite.OpenFile(filepath.Join(dir, sqlite.FileName), "")
		if openErr != nil {
			return pub, errors.Join(err, openErr)
		}
		return f.Info().RelayKey, f.Close()
	}
	in, err := sqlite.InfoAtRest(dir)
	return in.RelayKey, errors.Join(err, lock.Undo())
}

// checkKey refuses a key that is not the one that the store is bound to.
func checkKey(bound, key wire.PublicKey) error {
	if bound != key {
		return fmt.Errorf("%w: it has %s, not %s: check MBX_RELAY_KEY and relay.key", store.ErrOtherKey, bound.Fingerprint(), key.Fingerprint())
	}
	return nil
}

func (l folderLocation) FormerKeys(ctx context.Context, key wire.PublicKey) ([]string, error) {
	return sqlite.FormerKeys(ctx, l.s.StoreDir, key)
}

func (l databaseLocation) FormerKeys(ctx context.Context, key wire.PublicKey) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, optionalTimeout)
	defer cancel()
	options := l.options()
	options.Key = key
	st, err := postgres.Open(ctx, options)
	if err != nil {
		return nil, err
	}
	a, err := st.RevocationRecord(ctx)
	return a.FormerKeys, errors.Join(err, st.Close())
}

func (l folderLocation) RecordKeyMismatch(ctx context.Context, given wire.PublicKey) error {
	lock, err := sqlite.AcquireLock(ctx, l.s.StoreDir, 0, nil)
	if err != nil {
		return err
	}
	// Leave an older schema alone. Opening the store would migrate it, and its own relay may
	// be an older version.
	newest, err := sqlite.NewestSchema()
	if err != nil {
		return errors.Join(err, lock.Release())
	}
	in, err := sqlite.InfoAtRest(l.s.StoreDir)
	if err != nil || in.Schema != newest || in.RelayKey == given {
		return errors.Join(err, lock.Undo())
	}
	st, err := sqlite.Open(ctx, sqlite.Options{Dir: l.s.StoreDir, Lock: lock})
	if err != nil {
		return err
	}
	return errors.Join(service.RecordKeyMismatch(ctx, st, given, in.RelayKey, time.Now()), st.Close())
}

func (l databaseLocation) RecordKeyMismatch(ctx context.Context, given wire.PublicKey) error {
	in, err := InfoOf(ctx, l)
	if err != nil || in.RelayKey == given {
		return err
	}
	st, err := l.OpenExisting(ctx)
	if err != nil {
		return err
	}
	return errors.Join(service.RecordKeyMismatch(ctx, st, given, in.RelayKey, time.Now()), st.Close())
}
