package service_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestOverdueAlertFollowsBackupPolicy(t *testing.T) {
	t.Parallel()
	r := newRig(t, withIdleDispatcher)
	for _, step := range []struct {
		name, backup, drill string
		wait                time.Duration
		alerts              []string
	}{
		{"off", "", "", 30 * 24 * time.Hour, nil},
		{"just turned on", "@daily", "", 20 * time.Minute, nil},
		{"reloaded unchanged", "@daily", "", 20 * time.Minute, []string{"backup-overdue"}},
		{"drills only", "", "@weekly", 48 * time.Hour, []string{"drill-overdue", "resolved backup-overdue"}},
	} {
		testkit.NoError(t, r.SetBackupPolicy(step.backup, step.drill, 2, 0))
		r.Clock.Advance(step.wait)
		r.monitor()
		r.wantAlerts(t, step.name, step.alerts...)
	}
}

func TestPruneFollowsBackupPolicy(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	testkit.NoError(t, r.SetBackupPolicy("", "", 1, 0))
	if r.SetBackupPolicy("@daily", "never", 5, 0) == nil {
		t.Error("an invalid schedule: got no error")
	}
	for range 2 {
		r.Clock.Advance(time.Minute)
		r.RunJob(admin.JobBackup, nil)
	}
	if list, err := r.Backups(t.Context()); err != nil || len(list) != 1 {
		t.Errorf("got %d backups, %v; want 1", len(list), err)
	}
}

type fullDisk struct{ service.Store }

func (fullDisk) Update(context.Context, func(store.Tx) error) error { return store.ErrFull }

func TestReloadOnFullDisk(t *testing.T) {
	t.Parallel()
	r := newRig(t, func(o *service.Options) {
		o.Store = fullDisk{o.Store}
		servicetest.ProcessOf(o).OnReload = func(bool) (_, _ []string, _ error) { return []string{"alerts"}, nil, nil }
	})
	if res, err := r.Reload(t.Context(), admin.Action{Actor: "ann"}); err != nil || len(res.Applied) != 1 || res.Warning == "" {
		t.Errorf("got %+v, %v; want it applied with a warning", res, err)
	}
}

func TestFailedReloadIsLoggedWithoutItsError(t *testing.T) {
	t.Parallel()
	r := newRig(t, func(o *service.Options) {
		servicetest.ProcessOf(o).OnReload = func(bool) (_, _ []string, _ error) { return nil, nil, errors.New("port is hunter2") }
	})
	if _, err := r.Reload(t.Context(), admin.Action{Actor: "ann"}); !errors.Is(err, errkind.ErrBadRequest) {
		t.Errorf("got %v; want ErrBadRequest", err)
	}
	line := string(r.logged("config-reload")[0].Receipt)
	if !strings.Contains(line, `"actor":"ann"`) || !strings.Contains(line, `"ok":false`) || strings.Contains(line, "hunter2") {
		t.Errorf("got %s; want only the actor and the outcome", line)
	}
}
