package backup

import (
	"os"
	"testing"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
)

var children = backuptest.Children{
	"create":             createChild,
	"limited":            limitedChild,
	"prune":              pruneChild,
	"verify":             verifyChild,
	"verify and measure": measureChild,
}

func TestMain(m *testing.M) {
	children.Main()
	os.Exit(m.Run())
}
