package backupjobs

import (
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

var (
	_ accessExporter = (*sqlite.Store)(nil)
	_ accessExporter = (*postgres.Store)(nil)
)
