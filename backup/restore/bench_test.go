package restore

import (
	"fmt"
	"testing"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
)

// BenchmarkBackupRestore measures the time and peak memory of restoring a large backup
// over a large store.
func BenchmarkBackupRestore(b *testing.B) {
	dir, file := backuptest.BigBackup(b)
	backuptest.BenchmarkChild(b, "restore and measure", dir, file)
}

func measuredRestore(args []string) error {
	if err := childRestores(args[0], args[1], true, false, nil); err != nil {
		return err
	}
	fmt.Println(backuptest.PeakMemoryKiB())
	return nil
}
