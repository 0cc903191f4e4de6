package restore

import (
	"os"
	"testing"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
)

var children = backuptest.Children{
	"restore":             restoreChild,
	"restore, staged":     stagedRestoreChild,
	"restore, limited":    limitedRestore,
	"restore, unfolded":   unwritableRestoreChild,
	"restore, as another": unprivilegedRestoreChild,
	"restore and measure": measuredRestore,
}

func TestMain(m *testing.M) {
	children.Main()
	os.Exit(m.Run())
}
