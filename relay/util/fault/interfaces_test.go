package fault_test

import (
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/fault"
)

var _ fault.ClientError = (*relay.Error)(nil)
