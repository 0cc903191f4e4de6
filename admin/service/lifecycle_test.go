package service_test

import (
	"testing"

	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestStoppedStoreIsCriticalOnlyAfterACrash(t *testing.T) {
	t.Parallel()
	var options service.Options
	r := newRig(t, withoutSchedules, func(o *service.Options) { options = *o })
	served := r.Local
	testkit.NoError(t, served.Started(t.Context()))
	options.Relay = relay.Detached(relay.Options{Store: r.Store, Limits: relay.DefaultLimits(), Now: r.Now})
	r.Local = testkit.Must(service.New(options))
	r.wantConditions("heartbeat-stale")

	testkit.NoError(t, served.Stopped(t.Context()))
	testkit.NoError(t, served.Close())
	r.wantConditions("stopped")
}
