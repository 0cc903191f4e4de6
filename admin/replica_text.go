package admin

import (
	"context"

	"github.com/agentmbx/agentmbx/relay/display"
)

// ListReplicas calls the [ReplicaLister] of s.
func ListReplicas(ctx context.Context, s Service) ([]Replica, error) {
	lister, err := Reading[ReplicaLister](s)
	if err != nil {
		return nil, err
	}
	return lister.Replicas(ctx)
}

// Role returns "leader", "follower", or "silent" for a replica that is not live.
func (r Replica) Role() string {
	switch {
	case !r.Live:
		return "silent"
	case r.Leader:
		return "leader"
	}
	return "follower"
}

// ReplicaSummary describes the live replicas of a relay on PostgreSQL in a few words.
func (s Status) ReplicaSummary() string {
	count := display.Plural(s.Replicas, "replica")
	switch {
	case s.Replicas == 0:
		return "no replica is running"
	case s.Leader == nil:
		return count + ", no leader"
	default:
		return count + ", leader " + display.Line(s.Leader.Name)
	}
}
