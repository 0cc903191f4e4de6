package relay_test

import (
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority/jwks"
)

var (
	_ relay.IssuerWithURL   = (*jwks.Authority)(nil)
	_ relay.IssuerWithState = (*jwks.Authority)(nil)
)
