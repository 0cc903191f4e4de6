package postgres

import (
	"context"

	"github.com/agentmbx/agentmbx/relay/store/revocation"
)

// Access is the name of [Store.RevocationRecord] in the interface admin.AccessStore.
//
// Deprecated: Use [Store.RevocationRecord].
func (s *Store) Access(ctx context.Context) (revocation.Record, error) {
	return s.RevocationRecord(ctx)
}
