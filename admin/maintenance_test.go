package admin_test

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
)

func TestMaintenanceAlertsAfterAnHour(t *testing.T) {
	r := newRig(t, withIdleDispatcher, withoutSchedules)
	if _, err := r.SetMaintenance(t.Context(), admin.MaintenanceAction{Action: byAnn, On: true}); err != nil {
		t.Fatal(err)
	}
	r.Clock.Advance(59 * time.Minute)
	r.RunJob(admin.JobAlerts, nil)
	r.wantAlerts(t, "within the hour")
	r.Clock.Advance(time.Minute)
	r.RunJob(admin.JobAlerts, nil)
	r.wantAlerts(t, "after an hour", "maintenance: maintenance mode has refused new mail for over an hour")
}

func TestCertificateProblemAlertsOnce(t *testing.T) {
	r := newRig(t, withIdleDispatcher, withoutSchedules, func(o *admin.Options) { o.CertificateProblem = func() string { return "it expires" } })
	r.RunJob(admin.JobAlerts, nil)
	r.RunJob(admin.JobAlerts, nil)
	r.wantAlerts(t, "two checks", "certificate: it expires")
}
