package tui

import (
	"context"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
)

type fakeReplicas struct {
	*fakeService
	list []admin.Replica
}

func (f fakeReplicas) Replicas(context.Context) ([]admin.Replica, error) { return f.list, nil }

func threeReplicas() fakeReplicas {
	f := fakeReplicas{newFullService(), []admin.Replica{
		{ID: "a", Name: "0b9f7c1e-52aa-4f0c-9d55-3f1c2a7e8b10", Version: "0.7.0", StartedAt: clock.Add(-3 * time.Hour), LastSeen: clock, Live: true, Leader: true, LongPolls: 1204},
		{ID: "b", Name: "web-2:7374", Version: "0.7.0", StartedAt: clock.Add(-time.Hour), LastSeen: clock.Add(-2 * time.Second), Live: true, LongPolls: 998},
		{ID: "c", Name: "web-3:7374", Version: "0.7.1", StartedAt: clock.Add(-9 * time.Minute), LastSeen: clock.Add(-time.Minute)},
	}}
	s := &f.overview.Status
	s.Backend, s.Replicas, s.Leader, s.Store = admin.BackendPostgreSQL, 2, &f.list[0], store.Size{Data: 5 << 20}
	return f
}

func TestReplicasScreen(t *testing.T) {
	t.Parallel()
	s := newDriver(t, threeReplicas()).command("replicas").fits()
	s.inOrder("0b9f7c1e-52aa", "leader", "web-2:7374", "follower", "!web-3:7374")
	s.press("j", "enter").sees("web-2:7374", "follower", "long polls").fits()
}

func TestOverviewOfReplicas(t *testing.T) {
	t.Parallel()
	newDriver(t, threeReplicas()).showTab(atOverview).sees("2 replicas", "of data").lacks("free").press("o").sees("2 replicas, leader 0b9f7c1e", "free space is unknown").lacks("0 B free").lacks("long poll").fits()
}
