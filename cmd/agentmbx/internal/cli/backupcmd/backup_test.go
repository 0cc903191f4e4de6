package backupcmd

import (
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

// Releases before 0.8.0 kept the items of a redacted backup, with their subjects.
func TestRedactedBackupWithItems(t *testing.T) {
	for items, want := range map[int64]string{0: "all mail and receipts", 1: "has kept the subjects"} {
		var out strings.Builder
		err := restoreAdvice{}.printBackup(cmdutil.Streams{Out: &out}, takenBackup{Manifest: backup.Manifest{Redacted: true, Items: items}})
		if err != nil || !strings.Contains(out.String(), want) || strings.Count(out.String(), "subjects") != 1 {
			t.Errorf("%d items: got %v and\n%swant only %q", items, err, out.String(), want)
		}
	}
}
