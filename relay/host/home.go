package host

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/input"
	"github.com/agentmbx/agentmbx/relay/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Files of a home.
const (
	configFile = "config.json"
	keysFile   = "keys.json"
	nextKeys   = "keys.next.json" // a rotation that was begun
	keysLock   = "keys.lock"      // held while keys.json is replaced
	lockFile   = "daemon.lock"
)

// ErrNoHome is returned for a folder that Init has not made a home of.
var ErrNoHome = errors.New("no host here: run agentmbx init, or set MBX_HOME")

// ErrUnsafe matches the error for a home, or a file in it, that others may have
// placed, or may read.
var ErrUnsafe = homefile.ErrUnsafe

// ErrExists is returned by Init for a folder that is a home already.
var ErrExists = errors.New("a host already exists in this folder")

// Config is what config.json says.
type Config struct {
	V     int    `json:"v"`
	Host  string `json:"host"`
	Relay string `json:"relay,omitempty"`
}

// checkHome refuses a home that others can look into.
func checkHome(dir string) error {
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

func readConfig(home string) (Config, error) {
	data, err := homefile.Read(filepath.Join(home, configFile))
	if errors.Is(err, os.ErrNotExist) {
		return Config{}, ErrNoHome
	}
	if err != nil {
		return Config{}, err
	}
	data = input.Text(data)
	if syntax, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(data, new(any))); ok {
		line := 1 + bytes.Count(data[:max(syntax.Offset-1, 0)], []byte("\n"))
		return Config{}, fmt.Errorf("%s has invalid JSON on line %d: correct it or restore it from a backup", configFile, line)
	}
	var c Config
	if err := wire.Decode(data, &c); err != nil || c.V != 1 || !wire.ValidHostName(c.Host) {
		return Config{}, fmt.Errorf("%s is not a valid host configuration: restore it from a backup", configFile)
	}
	return c, nil
}

func writeConfig(home string, c Config) error {
	data, err := json.MarshalIndent(c, "", "  ")
	if err != nil {
		return err
	}
	return homefile.Write(filepath.Join(home, configFile), append(data, '\n'))
}

// relayURL returns override, or the configured relay if override is empty. It normalises
// a valid URL, because a pinned key must not depend on a trailing slash.
func (c Config) relayURL(override string) string {
	raw := cmp.Or(override, c.Relay)
	if url, err := relayclient.ParseURL(raw); err == nil {
		return url
	}
	return raw
}
