package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// After an error that follows a completed restore, the new lock file must stay. Otherwise
// the undo command would be refused, because the store has a heartbeat but no lock file.
// Any other outcome removes the file.
func TestLockAfterCompletedRestore(t *testing.T) {
	for _, tt := range []struct {
		err  error
		left bool
	}{
		{fmt.Errorf("%w, but the device failed", restore.ErrRestored), true},
		{errors.New("the device failed"), false},
		{nil, false},
	} {
		dir := t.TempDir()
		lock, err := sqlite.AcquireLock(t.Context(), dir, 0, nil)
		if err != nil {
			t.Fatal(err)
		}
		reported := tt.err
		if reported != nil {
			reported = explainRestoreError(fmt.Errorf("MBX_RELAY_RESTORE_FROM: %w", reported), "X")
		}
		if err := releaseLock(lock, reported); err != nil {
			t.Error(err)
		}
		if _, err := os.Lstat(filepath.Join(dir, "relay.lock")); (err == nil) != tt.left {
			t.Errorf("after %v: got %v; want the lock file left %v", tt.err, err, tt.left)
		}
	}
}
