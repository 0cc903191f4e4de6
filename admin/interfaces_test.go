package admin

import "github.com/agentmbx/agentmbx/relay/store/postgres"

var (
	_ loginChecker = (*postgres.Store)(nil)
	_ lockMeter    = (*postgres.Store)(nil)
)
