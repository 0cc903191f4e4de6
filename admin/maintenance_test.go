package admin_test

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
)

func TestMaintenanceAlertsAfterAnHour(t *testing.T) {
	r := newRig(t, watched, withoutSchedules)
	if _, err := r.SetMaintenance(t.Context(), admin.MaintenanceAction{Action: byAnn, On: true}); err != nil {
		t.Fatal(err)
	}
	r.later(59 * time.Minute)
	r.run(admin.JobAlerts, nil)
	r.heard(t, "within the hour")
	r.later(time.Minute)
	r.run(admin.JobAlerts, nil)
	r.heard(t, "after an hour", "maintenance: maintenance mode has refused new mail for over an hour")
}

func TestCertificateProblemAlertsOnce(t *testing.T) {
	r := newRig(t, watched, withoutSchedules, func(o *admin.Options) { o.CertificateProblem = func() string { return "it expires" } })
	r.run(admin.JobAlerts, nil)
	r.run(admin.JobAlerts, nil)
	r.heard(t, "two checks", "certificate: it expires")
}
