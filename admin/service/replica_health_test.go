package service

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// reportingReplicas are replicas that compare their reports and publish what they find.
type reportingReplicas struct {
	clock *testkit.Clock
	live  []liveReplica
}

// newReportingReplicas starts one replica for each retention. None has a bucket.
func newReportingReplicas(retentions ...string) *reportingReplicas {
	rs := &reportingReplicas{clock: testkit.NewClock(time.Unix(1_800_000_000, 0)), live: make([]liveReplica, len(retentions))}
	for i, retention := range retentions {
		rs.restart(i, retention, false)
	}
	return rs
}

func (rs *reportingReplicas) restart(i int, retention string, bucket bool) {
	rs.live[i] = liveReplica{admin.Replica{Name: fmt.Sprint("r", i)},
		replicaReport{SettingsSince: rs.clock.Now(), Settings: map[string]string{"retention": retention}, NeedsBucket: !bucket}}
}

func (rs *reportingReplicas) checkAfter(d time.Duration) (found []admin.Condition) {
	rs.clock.Advance(d)
	for i := range rs.live {
		rs.live[i].At = rs.clock.Now()
	}
	for _, c := range health.OnlyActive(compareReports(rs.live, rs.clock.Now())) {
		found = append(found, admin.NewCondition(c))
	}
	for i := range rs.live {
		rs.live[i].Conditions = found
	}
	return found
}

func TestOnlyARepairEndsAProblemOfTheReplicas(t *testing.T) {
	retentions := []string{"14", "14", "3"}
	rs, random := newReportingReplicas(retentions...), rand.New(rand.NewPCG(1, 0))
	want := rs.checkAfter(deployTime)
	if len(want) != 2 {
		t.Fatalf("got %+v; want the missing bucket and the mismatch", want)
	}
	for step := range 200 {
		i := random.IntN(len(retentions))
		rs.restart(i, retentions[i], false)
		if got := rs.checkAfter(time.Duration(random.IntN(60)) * time.Second); !slices.Equal(got, want) {
			t.Fatalf("after restart %d: got %+v; want %+v", step, got, want)
		}
	}
	rs.restart(2, "14", true)
	if got := rs.checkAfter(0); len(got) > 0 {
		t.Errorf("after the repair: got %+v; want none", got)
	}
}

func TestARestartLoopHidesNoProblemOfTheOtherReplicas(t *testing.T) {
	rs := newReportingReplicas("14", "3", "14")
	for elapsed := 30 * time.Second; elapsed < time.Hour; elapsed += 30 * time.Second {
		rs.restart(2, "14", false)
		want := 0
		if elapsed >= 10*time.Minute {
			want = 2
		}
		if got := rs.checkAfter(30 * time.Second); len(got) != want {
			t.Fatalf("after %s: got %+v; want %d problems", elapsed, got, want)
		}
	}
}

func TestARollingDeployIsNoMismatch(t *testing.T) {
	rs := newReportingReplicas(make([]string, 10)...)
	for _, retention := range []string{"14", "3", "14"} {
		for i := range rs.live {
			rs.restart(i, retention, true)
			if got := rs.checkAfter(deployTime - time.Second); len(got) > 0 {
				t.Fatalf("after replica %d got retention %s: got %+v; want none", i, retention, got)
			}
		}
		rs.checkAfter(24 * time.Hour)
	}
}
