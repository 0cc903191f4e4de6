package api

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
)

var replicas = read("Replicas", "/v1/replicas", bare(func(s admin.Service, ctx context.Context) ([]admin.Replica, error) {
	return admin.ListReplicas(ctx, s)
}))

// Replicas implements admin.ReplicaLister.
func (c *Client) Replicas(ctx context.Context) ([]admin.Replica, error) {
	return ask(ctx, c, replicas, none{})
}
