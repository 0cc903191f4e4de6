package service_test

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestSustainedOverloadIsANoticeThatAlerts(t *testing.T) {
	t.Parallel()
	r := newRig(t, withoutSchedules)
	pass := func(d time.Duration, overloaded bool) {
		for range d / (10 * time.Second) {
			r.Clock.Advance(10 * time.Second)
			testkit.NoError(t, r.Relay.WriteHeartbeat(t.Context()))
			if overloaded {
				r.Relay.RecordOverload()
			}
		}
	}
	pass(time.Minute, true)
	r.wantConditions()
	pass(2*time.Minute, true)
	r.wantConditions("overloaded")
	r.monitor()
	pass(20*time.Second, true)
	r.monitor()
	r.wantAlerts(t, "after two minutes", "degraded overloaded: requests have queued for two minutes, so some are refused and mail is delayed; "+
		"give the relay more cores or a faster disk, or block the host that causes the load")
	testkit.Equal(t, "problems at /readyz", len(testkit.Must(r.Relay.Status(t.Context())).Problems), 0)
	pass(time.Minute, false)
	r.wantConditions()
}
