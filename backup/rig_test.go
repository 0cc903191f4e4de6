package backup

import (
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// folderOf returns the backup folder of s, with a fixed clock.
func folderOf(t testing.TB, s *sqlite.Store) *Folder {
	t.Helper()
	return &Folder{Dir: filepath.Join(s.Dir(), "backups"), StoreDir: s.Dir(), Key: backuptest.RelayKey, Keep: 7, Version: "test",
		Log: slog.New(slog.DiscardHandler), Now: testkit.NewClock(backuptest.Day0).Now}
}

// takeBackup creates a numbered backup.
func takeBackup(t testing.TB, f *Folder, s Source) Manifest {
	t.Helper()
	r, err := f.Create(t.Context(), s, "", nil)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// failedChecks returns the names of the failed checks, separated by commas.
func failedChecks(r Report) string {
	var list []string
	for _, c := range r.Checks {
		if !c.OK {
			list = append(list, c.Name)
		}
	}
	return strings.Join(list, ", ")
}
