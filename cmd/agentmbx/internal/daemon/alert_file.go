package daemon

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

const (
	// envRuntimeDir names folders that outlast a restart, as systemd's RuntimeDirectory does.
	envRuntimeDir = "RUNTIME_DIRECTORY"

	maxAlertFile     = 1 << 20
	alertFileTimeout = 5 * time.Second
)

// alertFile is a JSON file that records alerts that were sent without the store. It has several
// possible paths, best first: only the store's folder outlasts a container, but its disk may be
// what has failed.
type alertFile []string

func newAlertFile(s config.Settings, name string) alertFile {
	if storage.Locate(s).Shared() { // replicas may share a folder
		name += fmt.Sprint("-", s.Port)
	}
	dir := s.StoreDir
	if abs, err := filepath.Abs(dir); err == nil {
		dir = abs
	}
	var paths alertFile
	if storage.Locate(s).Shared() || isOwnFolder(dir) {
		paths = append(paths, filepath.Join(dir, "relay."+name))
	}
	for _, other := range []string{runtimeDir(), os.TempDir()} {
		if other != "" {
			paths = append(paths, filepath.Join(other, fmt.Sprintf("agentmbx-%.8x.%s", sha256.Sum256([]byte(dir)), name)))
		}
	}
	return paths
}

// isOwnFolder reports whether the store in dir, if any, is one that this version serves or repairs.
// Any other folder must stay as it is.
func isOwnFolder(dir string) bool {
	err := sqlite.CheckFolder(dir)
	isRepairable := sqlite.Damaged(err) && !errors.Is(err, store.ErrOtherProgram)
	return err == nil || isRepairable
}

func runtimeDir() string {
	dir, _, _ := strings.Cut(os.Getenv(envRuntimeDir), ":")
	return dir
}

// isOwnFile reports whether this user has a regular file at path. Anyone can create one in the
// temporary folder.
func isOwnFile(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.Mode().IsRegular() && int(info.Sys().(*syscall.Stat_t).Uid) == os.Geteuid()
}

// Load implements health.Memory. The last copy is the newest, because Save removes those
// that follow the one it writes.
func (f alertFile) Load(v any) error {
	data, err := safefile.Within(alertFileTimeout, func() ([]byte, error) {
		for i := len(f) - 1; i > 0; i-- {
			if isOwnFile(f[i]) {
				return safefile.Read(f[i], maxAlertFile)
			}
		}
		return safefile.Read(f[0], maxAlertFile)
	})
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return nil
	} else if err != nil {
		return err
	}
	return json.Unmarshal(data, v)
}

// Save implements health.Memory. It creates no folder.
func (f alertFile) Save(v any) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}
	var failures error
	for i, path := range f {
		_, err := safefile.Within(alertFileTimeout, func() (struct{}, error) { return struct{}{}, safefile.Write(path, data, true) })
		if err == nil {
			return f[i+1:].removeExcept(path)
		}
		failures = errors.Join(failures, err)
	}
	return failures
}

func (f alertFile) removeExcept(keep string) (err error) {
	for _, path := range f {
		if path != keep && isOwnFile(path) {
			err = errors.Join(err, os.Remove(path))
		}
	}
	return err
}
