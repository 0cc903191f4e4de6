package backup

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// UpgradeCopies lists the copies of the store that were saved before migrations. They
// have no manifests, so only Path and Receipt.At are set.
func (f *Folder) UpgradeCopies() (list []Entry, err error) {
	dir, prefix := filepath.Split(filepath.Join(f.StoreDir, sqlite.UpgradeCopyPrefix))
	files, err := os.ReadDir(dir)
	if isNotExist(err) {
		return nil, nil
	}
	for _, file := range files {
		if info, err := file.Info(); err == nil && strings.HasPrefix(file.Name(), prefix) {
			list = append(list, Entry{Path: dir + file.Name(), Receipt: Manifest{At: info.ModTime().UTC()}})
		}
	}
	return list, err
}

// needsMigration reports whether this version migrates a store that has schema.
func needsMigration(schema int) bool {
	newest, err := sqlite.NewestSchema()
	return err == nil && schema < newest
}
