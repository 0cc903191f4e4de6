package host

import (
	"errors"
	"os"
	"path/filepath"
	"sync"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// identity holds a home's configuration and keys, which other processes may replace.
// Safe for concurrent use.
type identity struct {
	home string

	mu       sync.Mutex // guards the fields below
	config   Config
	keys     *keyring
	keysFile os.FileInfo // the file that keys was read from
}

// loadIdentity checks a home and reads its configuration and keys. It returns ErrNoHome
// if the folder has no host.
func loadIdentity(home string) (*identity, error) {
	if err := checkHome(home); err != nil {
		return nil, err
	}
	id := &identity{home: home}
	if err := id.reloadConfig(); err != nil {
		return nil, err
	}
	_, err := id.reloadKeys()
	return id, err
}

// currentConfig returns the configuration that was read last.
func (id *identity) currentConfig() Config {
	id.mu.Lock()
	defer id.mu.Unlock()
	return id.config
}

// keyring returns the keys that were read last. The caller must not change them.
func (id *identity) keyring() *keyring {
	id.mu.Lock()
	defer id.mu.Unlock()
	return id.keys
}

// name returns the host's name.
func (id *identity) name() string { return id.currentConfig().Host }

// hostID returns the host's name in the normalised form that identifies it.
func (id *identity) hostID() string { return wire.FoldName(id.name()) }

// publicKey returns the host's current public key.
func (id *identity) publicKey() wire.PublicKey { return id.keyring().key.Public() }

// reloadConfig reads config.json again.
func (id *identity) reloadConfig() error {
	c, err := readConfig(id.home)
	if err != nil {
		return err
	}
	id.mu.Lock()
	defer id.mu.Unlock()
	id.config = c
	return nil
}

// reloadKeys reads keys.json again if the file has changed, and reports whether it has.
func (id *identity) reloadKeys() (changed bool, err error) {
	path := filepath.Join(id.home, keysFile)
	fi, err := os.Stat(path) // follows links, because a mounted secret changes behind one
	if errors.Is(err, os.ErrNotExist) {
		return false, errNoKeys
	}
	if err != nil {
		return false, err
	}
	id.mu.Lock()
	defer id.mu.Unlock()
	if id.keysFile != nil && os.SameFile(fi, id.keysFile) && fi.ModTime().Equal(id.keysFile.ModTime()) {
		return false, nil
	}
	k, err := readKeys(path)
	if err != nil {
		return false, err
	}
	id.keys, id.keysFile = k, fi
	return true, nil
}

// setRelay stores the relay's URL in config.json. An empty URL removes it.
func (id *identity) setRelay(url string) error {
	id.mu.Lock()
	defer id.mu.Unlock()
	c, err := readConfig(id.home)
	if err != nil {
		return err
	}
	c.Relay = url
	if err := writeConfig(id.home, c); err != nil {
		return err
	}
	id.config = c
	return nil
}
