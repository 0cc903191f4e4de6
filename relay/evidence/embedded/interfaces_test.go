package embedded

import "github.com/agentmbx/agentmbx/relay/evidence/sink"

var _ fileSink = (*sink.SQLite)(nil)
