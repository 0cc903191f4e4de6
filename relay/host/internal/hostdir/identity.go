package hostdir

import (
	"errors"
	"os"
	"path/filepath"
	"sync"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Identity holds a home's configuration and keys, which other processes may replace.
// Safe for concurrent use.
type Identity struct {
	home string

	mu       sync.Mutex // guards the fields below
	config   Config
	keys     *Keyring
	keysFile os.FileInfo // the file that keys was read from
}

// LoadIdentity checks a home and reads its configuration and keys. It returns ErrNoHome
// if the folder has no host. The caller must verify the rotation records, which a later
// ReloadKeys does itself.
func LoadIdentity(home string) (*Identity, error) {
	if err := Check(home); err != nil {
		return nil, err
	}
	id := &Identity{home: home}
	if err := id.ReloadConfig(); err != nil {
		return nil, err
	}
	_, err := id.ReloadKeys()
	return id, err
}

// Config returns the configuration that was read last.
func (id *Identity) Config() Config {
	id.mu.Lock()
	defer id.mu.Unlock()
	return id.config
}

// Keyring returns the keys that were read last. The caller must not change them.
func (id *Identity) Keyring() *Keyring {
	id.mu.Lock()
	defer id.mu.Unlock()
	return id.keys
}

// Name returns the host's name.
func (id *Identity) Name() string { return id.Config().Host }

// HostID returns the host's name in the normalised form that identifies it.
func (id *Identity) HostID() string { return wire.FoldName(id.Name()) }

// PublicKey returns the host's current public key.
func (id *Identity) PublicKey() wire.PublicKey { return id.Keyring().Key.Public() }

// ReloadConfig reads config.json again.
func (id *Identity) ReloadConfig() error {
	c, err := ReadConfig(id.home)
	if err != nil {
		return err
	}
	id.mu.Lock()
	defer id.mu.Unlock()
	id.config = c
	return nil
}

// ReloadKeys reads keys.json again if the file has changed, and reports whether it has.
func (id *Identity) ReloadKeys() (changed bool, err error) {
	path := filepath.Join(id.home, KeysFile)
	fi, err := os.Stat(path) // follows links, because a mounted secret changes behind one
	if errors.Is(err, os.ErrNotExist) {
		return false, ErrNoKeys
	}
	if err != nil {
		return false, err
	}
	id.mu.Lock()
	defer id.mu.Unlock()
	if id.isKeysFile(fi) {
		return false, nil
	}
	var k *Keyring
	if id.keys == nil {
		k, err = readKeys(path, func([]byte) bool { return true })
	} else {
		k, err = ReadKeys(path)
	}
	if err != nil {
		return false, err
	}
	id.keys, id.keysFile = k, fi
	return true, nil
}

func (id *Identity) isKeysFile(fi os.FileInfo) bool {
	return id.keysFile != nil && os.SameFile(fi, id.keysFile) && fi.ModTime().Equal(id.keysFile.ModTime())
}

// Changed reports whether a reload would change the configuration or the keys, or fail.
func (id *Identity) Changed() bool {
	id.mu.Lock()
	defer id.mu.Unlock()
	c, errConfig := ReadConfig(id.home)
	fi, errKeys := os.Stat(filepath.Join(id.home, KeysFile))
	return errConfig != nil || errKeys != nil || c != id.config || !id.isKeysFile(fi)
}

// HasReplaced reports whether keys.json now has another host key than key. An unreadable file
// counts as unchanged, and is left for ReloadKeys to report.
func (id *Identity) HasReplaced(key wire.PublicKey) bool {
	id.mu.Lock()
	defer id.mu.Unlock()
	path := filepath.Join(id.home, KeysFile)
	if fi, err := os.Stat(path); err == nil && !id.isKeysFile(fi) {
		if saved, err := ReadKeys(path); err == nil {
			return saved.Key.Public() != key
		}
	}
	return id.keys.Key.Public() != key
}

// SetRelay stores the relay's URL in config.json. An empty URL removes it.
func (id *Identity) SetRelay(url string) error {
	return id.changeConfig(func(c *Config) { c.Relay = url })
}

// SetName stores the host's name in config.json.
func (id *Identity) SetName(name string) error {
	return id.changeConfig(func(c *Config) { c.Host = name })
}

func (id *Identity) changeConfig(change func(*Config)) error {
	id.mu.Lock()
	defer id.mu.Unlock()
	c, err := ReadConfig(id.home)
	if err != nil {
		return err
	}
	change(&c)
	if err := WriteConfig(id.home, c); err != nil {
		return err
	}
	id.config = c
	return nil
}
