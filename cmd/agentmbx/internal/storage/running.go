package storage

import (
	"context"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
)

// ReplicaOn returns the replica that c reaches. It is zero if c is nil or gives no prompt result.
func ReplicaOn(ctx context.Context, c *api.Client) (self admin.Replica) {
	if c == nil {
		return self
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	list, _ := c.Replicas(ctx) // after an error, the command uses the database and reports its own
	if i := slices.IndexFunc(list, func(r admin.Replica) bool { return r.Self }); i >= 0 {
		return list[i]
	}
	return self
}

// UsesDatabase reports whether a replica has the database URL of s, apart from the password.
func UsesDatabase(r admin.Replica, s config.Settings) bool {
	return r.Database != "" && r.Database == postgres.URLDigest(s.DatabaseURL)
}
