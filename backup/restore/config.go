package restore

import (
	"path/filepath"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// writeConfig puts back the configuration file of a lost volume. Wherever that could
// change a working setup or only one replica, it writes the file under a name that is not read.
func (r *restorer) writeConfig(file []byte) error {
	// An earlier attempt may have left a note.
	r.configNote = ""
	removed := r.newest != nil && len(r.newest.Config) == 0 // removed since the backup, perhaps on purpose
	if r.newest != nil && !removed {
		file = r.newest.Config
	}
	if len(file) == 0 || string(file) == r.Config {
		return nil
	}
	path := filepath.Join(r.StoreDir, backup.ConfigFile)
	volumeLost := r.Database == nil && !r.hadStore && r.Config == ""
	r.configActive = volumeLost && !removed && r.FitsStore != nil && r.FitsStore(file)
	note := "the configuration file was restored to " + path
	if !r.configActive {
		path += ".restored"
		note = "the saved configuration file differs from the one in use: see " + path
	}
	tmp, err := safefile.CreateTemp(r.StoreDir, ".config-*.partial")
	if err != nil {
		return err
	}
	r.configNote = note
	return safefile.WriteVia(tmp, path, file, true)
}
