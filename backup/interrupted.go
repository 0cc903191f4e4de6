package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// CutRestore returns [sqlite.ErrCutOff] if storeDir has an interrupted restore and no
// store. Call it with the store's lock held, before [SweepRestore] removes the
// restore's files.
func CutRestore(storeDir string) error {
	exists, err := sqlite.Exists(storeDir)
	if err != nil || exists {
		return err
	}
	work := filepath.Join(storeDir, restoreWorkDir)
	if _, err := os.Lstat(work); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return fmt.Errorf("restore into %s: %w: run agentmbx relay restore again, or remove %s to start with an empty store", storeDir, sqlite.ErrCutOff, work)
}
