package config

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

const (
	settingsFileYML = "agentmbx.yml"
	maxSettingsFile = 1 << 20
)

// readFile loads the settings file, if there is one, into r.file.
func (r *Reader) readFile(storeDir string) (faults []Fault) {
	given := r.cmd.Flags().Changed("config")
	var name string
	var err error
	if given {
		name, err = input.Path(r.cmd.Flag("config").Value.String())
	} else {
		// A file that has vanished is an error, or a reload would reset every setting.
		r.lastFile = cmp.Or(r.findFile(storeDir), r.lastFile)
		if name = r.lastFile; name == "" {
			return nil
		}
	}
	var b []byte
	if err == nil {
		b, err = safefile.Read(name, maxSettingsFile)
	}
	if err != nil {
		return []Fault{{error: fmt.Errorf("read settings: %w", err), Flag: given}}
	}
	f := parseFile(name, b)
	if e, ok := f.entries["store_dir"]; ok && !given {
		f.errorf(e.key, "store_dir cannot be set in the store's own file: use --store-dir, MBX_RELAY_DIR or --config")
		delete(f.entries, "store_dir")
	}
	r.file, r.fileText = f.entries, string(b)
	for _, err := range f.errs {
		faults = append(faults, Fault{error: err, Flag: given})
	}
	return faults
}

var likeSettingsFile = lazyregexp.New(`(?i)^\.?(agentmbx|config|settings|relay)\.ya?ml(\.txt|\.ya?ml)?\s*$|^agentmbx\.(json|toml|conf)$`)

// findFile returns the settings file in dir, or "". It warns about misnamed ones.
func (r *Reader) findFile(dir string) (found string) {
	if dir == "" {
		return ""
	}
	for _, name := range []string{settingsFileYML, backup.ConfigFile} {
		name = filepath.Join(dir, name)
		// On a platform, the start-up checks explain an inaccessible volume better.
		if _, err := os.Lstat(name); !errors.Is(err, fs.ErrNotExist) && !isInaccessible(err, r.platform) {
			found = name
		}
	}
	others, _ := os.ReadDir(dir) // only for the warning
	for _, other := range others {
		if name := filepath.Join(dir, other.Name()); name != found && likeSettingsFile().MatchString(other.Name()) {
			r.cmd.PrintErrf("agentmbx: warning: %q is ignored: move its settings to %s\n", name, filepath.Base(cmp.Or(found, backup.ConfigFile)))
		}
	}
	return found
}

// FitsStore reports whether a configuration file may be in the store's folder.
func FitsStore(file []byte) bool {
	_, namesStore := StoreDirIn(file)
	return !namesStore
}

// StoreDirIn returns the text of store_dir in a configuration file, and whether the file has it.
func StoreDirIn(file []byte) (text string, ok bool) {
	e, ok := parseFile(backup.ConfigFile, file).entries["store_dir"]
	return e.text, ok
}
