package metrics_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
)

type fixedStatus struct{ status admin.Status }

func (s fixedStatus) Status(context.Context) (admin.Status, error) { return s.status, nil }

func TestReplicaMetrics(t *testing.T) {
	r := newRig(t)
	r.scrape().is("agentmbx_leader", "1", "agentmbx_replicas", "1", "agentmbx_write_lock_held_ratio", "0")
	r.metrics.ObserveLock(time.Second/2, 3)
	r.Clock.Advance(time.Minute)
	r.scrape().is("agentmbx_write_lock_held_seconds_total", "0.5", "agentmbx_write_lock_round_trips_total", "3")
	for _, tt := range []struct {
		leader *admin.Replica
		want   string
	}{{nil, "0"}, {&admin.Replica{}, "0"}, {&admin.Replica{Self: true}, "1"}} {
		r.metrics.Attach(fixedStatus{admin.Status{Backend: admin.BackendPostgreSQL, Replicas: 3, LockShare: 0.25, Leader: tt.leader}}, func() relay.Counts { return relay.Counts{} })
		r.Clock.Advance(time.Minute)
		s := r.scrape()
		s.is("agentmbx_leader", tt.want, "agentmbx_replicas", "3", "agentmbx_write_lock_held_ratio", "0.25")
		if strings.Contains(s.text, "agentmbx_disk_free_bytes") {
			t.Error("got the free space of a disk of unknown size")
		}
	}
}
