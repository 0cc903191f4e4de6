package relay

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// NewKeySuffix is the suffix of the source that [LoadKey] returns for a generated key.
const NewKeySuffix = " (new)"

// KeyFile is the name of the relay's private key file in the store folder.
const KeyFile = "relay.key"

// Errors returned by [LoadKey]. They never contain key material.
var (
	// ErrKeyLost means that the store exists but its key is missing. No new key is
	// generated, because hosts would refuse it.
	ErrKeyLost = errors.New("the store exists but its key is missing")
	// ErrKeyFile means that a file or value is not a valid relay key.
	ErrKeyFile = errors.New("not a relay key")
)

// LoadKey returns the relay's key and where it came from. It uses secret, the value of
// MBX_RELAY_KEY, if that is set, and otherwise [KeyFile] in dir. If the file is
// missing, it generates and saves a key, or returns [ErrKeyLost] if storeExists is
// true.
func LoadKey(dir, secret string, storeExists bool) (key wire.PrivateKey, source string, err error) {
	if secret != "" {
		if key, err = wire.ParseKeyFile([]byte(secret)); err != nil {
			return key, "", fmt.Errorf("MBX_RELAY_KEY: %w: %w", ErrKeyFile, err)
		}
		return key, "MBX_RELAY_KEY", nil
	}
	path := filepath.Join(dir, KeyFile)
	removePartialKeys(path)
	switch data, err := readSmallFile(path, true); {
	case err == nil:
		if key, err = parseKey(data); err != nil {
			return key, "", fmt.Errorf("%s: %w: %w", path, ErrKeyFile, err)
		}
		return key, path, nil
	case !errors.Is(err, fs.ErrNotExist):
		return key, "", safefile.ExplainOwner(err)
	case storeExists:
		return key, "", fmt.Errorf("%w: put relay.key back into %s or set MBX_RELAY_KEY", ErrKeyLost, dir)
	}
	if key, err = wire.GenerateKey(); err != nil {
		return key, "", err
	}
	err = writeKey(path, key)
	if errors.Is(err, fs.ErrExist) { // another process created the key first
		return LoadKey(dir, "", true)
	}
	return key, path + NewKeySuffix, err
}

// removePartialKeys removes the temporary key files that a crash left behind. It keeps
// those of the last minute, which another process may still be writing.
func removePartialKeys(path string) {
	left, _ := filepath.Glob(path + ".*.partial") // the pattern is well-formed
	for _, p := range left {
		if st, err := os.Lstat(p); err == nil && time.Since(st.ModTime()) > time.Minute {
			_ = os.Remove(p) // a leftover file is harmless
		}
	}
}

// readSmallFile reads a regular file of at most 4 KiB. If makePrivate is set, it first
// removes the permissions of other users, and fails if they can still read the file.
func readSmallFile(path string, makePrivate bool) ([]byte, error) {
	st, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if !st.Mode().IsRegular() || st.Size() > 4096 {
		return nil, fmt.Errorf("%s: %w", path, ErrKeyFile)
	}
	if makePrivate && st.Mode().Perm()&0o077 != 0 {
		if err := os.Chmod(path, 0o600); err != nil && !safefile.Private(st) {
			return nil, fmt.Errorf("the relay's key can be read by other users: %w; run chmod 600 on it as its owner", err)
		}
	}
	return safefile.Read(path, 4096)
}

// writeKey writes a key file atomically and durably, because a store is bound to the key next.
func writeKey(path string, key wire.PrivateKey) error {
	dir := filepath.Dir(path)
	if err := safefile.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	f, err := safefile.CreateTemp(dir, KeyFile+".*.partial") // mode 0600
	if err != nil {
		return err
	}
	// Never replace a key, or two concurrent first starts could leave one's key with the
	// other's store.
	return safefile.WriteVia(f, path, wire.FormatKeyFile(key), false)
}

// parseKey parses a key file in any encoding that an editor or shell may have saved.
func parseKey(file []byte) (wire.PrivateKey, error) {
	return wire.ParseKeyFile([]byte(input.Value(file)))
}
