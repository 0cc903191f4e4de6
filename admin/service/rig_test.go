package service_test

//test:package race

import (
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// rig adds the test data and the shorthands of this package to an [admintest.Rig].
type rig struct {
	*admintest.Rig
	refs map[string]relay.ItemRef // the items that put has queued, by ID
}

// newRig returns a rig with a fake clock and scheduled backups, whose relay raises alerts.
func newRig(t *testing.T, change ...func(o *service.Options)) *rig {
	t.Helper()
	return newRigWithRelay(t, withAlertObserver, change...)
}

// newRigWithRelay is like newRig, but sets the relay's options with changeRelay.
func newRigWithRelay(t *testing.T, changeRelay func(*relay.Options), change ...func(o *service.Options)) *rig {
	t.Helper()
	o := admintest.Options{Clock: admintest.NewClock(), Relay: changeRelay, Admin: []func(*service.Options){admintest.WithSchedules}}
	o.Admin = append(o.Admin, change...)
	return &rig{Rig: admintest.New(t, o), refs: map[string]relay.ItemRef{}}
}

func withAlertObserver(o *relay.Options) { o.Observers = []relay.Observer{service.AlertObserver{}} }

func withoutSchedules(o *service.Options) { o.BackupSchedule, o.DrillSchedule = "", "" }

// logged lists the relay log, newest first.
func (r *rig) logged(op string) []admin.LogEntry {
	r.T.Helper()
	list, err := r.Log(r.T.Context(), admin.LogFilter{Op: op, Limit: 100})
	testkit.NoError(r.T, err)
	return list
}
