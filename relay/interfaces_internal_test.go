package relay

import (
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// A store that lacks these would work, but without the relay's caches.
var (
	_ keyVersioner     = (*sqlite.Store)(nil)
	_ replicaVersioner = (*postgres.Store)(nil)
)

// Package jwks imports this one, so interfaces_test.go asserts these.
type (
	IssuerWithURL   = issuerWithURL
	IssuerWithState = issuerWithState
)
