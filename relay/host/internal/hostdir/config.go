// Package hostdir reads and writes a host's configuration, keys and daemon lock.
package hostdir

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Names of the files in a home, the host's folder.
const (
	ConfigFile   = "config.json"
	KeysFile     = "keys.json"
	NextKeysFile = "keys.next.json" // the new keys during a rotation
	KeysLockFile = "keys.lock"      // held while keys.json is replaced
	LockFile     = "daemon.lock"
	DaemonFile   = "daemon.json" // describes the daemon that holds a lock on it

	SessionLockFile = "session.lock"  // held while a process sets up its session with the relay
	StandInLockFile = "stand-in.lock" // held with LockFile by a command that briefly does the daemon's work
)

// ErrNoHome is returned for a folder that does not contain a host.
var ErrNoHome = errors.New("no host here: run agentmbx join LINK or agentmbx init, or set MBX_HOME")

// Config is the content of config.json.
type Config struct {
	V     int    `json:"v"`
	Host  string `json:"host"`
	Relay string `json:"relay,omitempty"`
}

// Check returns an error unless dir is a folder that other users cannot access.
func Check(dir string) error {
	fi, err := os.Stat(dir)
	if errors.Is(err, os.ErrNotExist) {
		return ErrNoHome
	}
	if err != nil {
		return err
	}
	if !fi.IsDir() {
		return fmt.Errorf("%s is not a folder", dir)
	}
	if !safefile.Private(fi) {
		return homefile.Unsafe("%s is accessible to other users (mode %04o): run chmod 700 %s", dir, fi.Mode().Perm(), dir)
	}
	return nil
}

// ReadConfig reads config.json. It returns ErrNoHome if the file does not exist.
func ReadConfig(home string) (Config, error) {
	data, err := homefile.Read(filepath.Join(home, ConfigFile))
	if errors.Is(err, os.ErrNotExist) {
		return Config{}, ErrNoHome
	}
	if err != nil {
		return Config{}, err
	}
	var c Config
	switch err = input.JSON(data, &c); {
	case err != nil:
	case c.V != 1:
		err = input.BadField(data, "v", "must be 1")
	case !wire.ValidHostName(c.Host):
		err = input.BadField(data, "host", "must be 1 to 63 letters, digits, dots, dashes and underscores")
	}
	if err != nil {
		return Config{}, fmt.Errorf("%s is invalid: correct it or restore it from a backup (%w)", ConfigFile, err)
	}
	return c, nil
}

// WriteConfig replaces config.json durably.
func WriteConfig(home string, c Config) error { return writeJSON(filepath.Join(home, ConfigFile), c) }

func writeJSON(path string, v any) error {
	data, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	if len(data) >= homefile.MaxSize {
		return fmt.Errorf("%s would be over its limit of %d bytes", filepath.Base(path), homefile.MaxSize)
	}
	return homefile.Write(path, append(data, '\n'))
}

// RelayURL returns override, or the configured relay if override is empty. It normalises
// a valid URL, because a pinned key must not depend on a trailing slash.
func (c Config) RelayURL(override string) string {
	raw := cmp.Or(override, c.Relay)
	if url, err := client.ParseURL(raw); err == nil {
		return url
	}
	return raw
}
