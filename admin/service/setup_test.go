package service_test

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func newSetup() admin.Setup {
	return admin.Setup{PublicURL: "https://relay.example.org", Listen: "0.0.0.0:7374", TLS: true, Metrics: true, MetricsToken: true,
		AdminListen: "127.0.0.1:7375", AlertChannels: []string{"ops"}, Heartbeat: true, Rehearsal: true}
}

func wantSetup(t *testing.T, what string, service admin.API, want *admin.Setup) {
	t.Helper()
	if status, err := service.Status(t.Context()); err != nil || !reflect.DeepEqual(status.Setup, want) {
		t.Errorf("%s: got %+v, %v; want %+v", what, status.Setup, err, want)
	}
}

func TestStatusHasTheSetup(t *testing.T) {
	t.Parallel()
	wantSetup(t, "a process that does not serve", newRig(t).Local, nil)
	setup := newSetup()
	r := newRig(t, func(o *service.Options) { servicetest.ProcessOf(o).OnSetup = func() admin.Setup { return setup } })
	wantSetup(t, "a relay", r.Local, &setup)
	setup.AlertChannels = []string{"ops", "pager"}
	wantSetup(t, "after a reload", r.Local, &setup)
	wantSetup(t, "over HTTP", r.httpClient(), &setup)
}

func TestStatusHasTheSetupOfALiveReplica(t *testing.T) {
	t.Parallel()
	c := newCluster(t, pgtest.URL(t))
	command := c.open("command")
	wantSetup(t, "before a replica starts", command.Local, nil)
	c.change = func(o *service.Options) { servicetest.ProcessOf(o).OnSetup = newSetup }
	a := c.start("a")
	testkit.WaitUntil(t, "the replica reports its set-up", func() bool { return testkit.Must(command.Status(t.Context())).Setup != nil })
	wantSetup(t, "while it runs", command.Local, new(newSetup()))
	a.stop()
	wantSetup(t, "after it has stopped", command.Local, nil)
}

func TestSetupShowsAPausedHeartbeat(t *testing.T) {
	t.Parallel()
	var failure error
	r := newRig(t, withoutSchedules, func(o *service.Options) {
		servicetest.ProcessOf(o).OnSetup = func() admin.Setup { return admin.Setup{Heartbeat: true} }
		servicetest.ProcessOf(o).Has.Probes.Listener = func(context.Context) error { return failure }
		servicetest.ProcessOf(o).Has.Probes.Heartbeat = func(context.Context) error { return nil }
	})
	for _, failure = range []error{nil, errors.New("refused"), nil} {
		r.monitorFor(5 * time.Minute)
		wantSetup(t, fmt.Sprint("with the failure ", failure), r.Local, &admin.Setup{Heartbeat: true, HeartbeatPaused: failure != nil})
	}
}
