package relay_test

import (
	"errors"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestMaintenanceRefusesOnlyPushes(t *testing.T) {
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	before, during := relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta)
	r.pushed(alpha, before, relay.StatusAccepted)
	set := func(on bool) {
		t.Helper()
		if _, changed, err := r.Relay.SetMaintenance(t.Context(), on, relay.Action{Actor: "test", Reason: "moving"}); err != nil || !changed {
			t.Fatalf("got changed %v, %v; want a change", changed, err)
		}
	}
	set(true)
	r.restart()

	_, v2 := r.Relay.Push(t.Context(), r.caller(alpha), []wire.PushItem{during})
	_, v1 := r.Relay.PushV1(t.Context(), r.caller(alpha), [][]byte{wireOf(during)})
	for _, err := range []error{v2, v1} {
		var e *relay.Error
		if !errors.As(err, &e) || e.Kind != relay.Unavailable || e.Code != "MAINTENANCE" || e.RetryAfter <= 0 {
			t.Errorf("push: got %#v; want MAINTENANCE with a retry time", err)
		}
	}
	page := r.pull(beta, relay.PullQuery{})
	testkit.Equal(t, "pulled", len(page.Items), 1)
	testkit.Equal(t, "acked", r.ack(beta, page.LastSeq).Deleted, int64(1))
	r.Enrol("gamma")

	set(false)
	r.pushed(alpha, during, relay.StatusAccepted)
}

func TestRetriesDuringMaintenanceAreNotRateLimited(t *testing.T) {
	r := newRig(t, limits(func(l *relay.Limits) { l.PushesPerMinute = 2 }))
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	r.pushed(alpha, relaytest.Mail(alpha, beta), relay.StatusAccepted)
	it := relaytest.Mail(alpha, beta)
	_, _, err := r.Relay.SetMaintenance(t.Context(), true, operator)
	testkit.Succeeds(t, "turn it on", err)
	for range 3 {
		_, err := r.Relay.Push(t.Context(), r.caller(alpha), []wire.PushItem{it})
		refused(t, "push", err, relay.Unavailable, "MAINTENANCE")
		_, err = r.Relay.PushV1(t.Context(), r.caller(alpha), [][]byte{wireOf(it)})
		refused(t, "v1 push", err, relay.Unavailable, "MAINTENANCE")
	}
	_, _, err = r.Relay.SetMaintenance(t.Context(), false, operator)
	testkit.Succeeds(t, "turn it off", err)
	r.pushed(alpha, it, relay.StatusAccepted)
	testkit.Equal(t, "rejections", len(testkit.Must(r.Relay.Rejections(t.Context()))), 0)
}
