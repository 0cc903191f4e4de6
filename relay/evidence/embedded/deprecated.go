package embedded

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// About is the former name of [NewRelayEvent].
//
// Deprecated: Use [NewRelayEvent].
func About(relayKey wire.PublicKey, kind string, at time.Time, facts map[string]any) (store.Evidence, error) {
	return NewRelayEvent(relayKey, kind, at, facts)
}
