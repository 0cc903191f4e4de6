package storage

import (
	"errors"
	"path/filepath"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// Files lists the files that a relay opens in dir. It includes relay.key unless secret
// supplies the key.
func Files(dir, secret string) (list []railway.File) {
	for _, path := range sqlite.Files(dir) {
		list = append(list, railway.File{Path: path, Write: true})
	}
	if secret == "" {
		list = append(list, railway.File{Path: filepath.Join(dir, relay.KeyFile)})
	}
	return list
}

// WasInterrupted reports whether an import or a restore in dir was interrupted. Opening the
// store then returns an error that explains how to recover.
func WasInterrupted(dir string) bool {
	return errors.Is(errors.Join(sqlite.CheckInterruptedImport(dir), backup.CheckInterruptedRestore(dir)), sqlite.ErrInterrupted)
}
