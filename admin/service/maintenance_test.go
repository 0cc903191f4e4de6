package service_test

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
)

func TestMaintenanceAlertsAfterAnHour(t *testing.T) {
	r := newRig(t, withIdleDispatcher, withoutSchedules)
	if _, err := r.SetMaintenance(t.Context(), admin.MaintenanceAction{Action: byAnn, On: true}); err != nil {
		t.Fatal(err)
	}
	r.Clock.Advance(59 * time.Minute)
	r.monitor()
	r.wantAlerts(t, "within the hour")
	r.Clock.Advance(time.Minute)
	r.monitor()
	r.wantAlerts(t, "after an hour", "maintenance: maintenance mode has refused new mail for over an hour")
}

func TestCertificateProblemAlertsOnce(t *testing.T) {
	r := newRig(t, withIdleDispatcher, withoutSchedules, func(o *service.Options) {
		servicetest.ProcessOf(o).OnCertificate = func() (string, bool) { return "it expires", false }
	})
	r.monitor()
	r.monitor()
	r.wantAlerts(t, "two checks", "certificate: it expires")
}

// A certificate that expires after its warning alerts again, because hosts are now refused.
func TestExpiredCertificateIsCritical(t *testing.T) {
	problem := "it expires"
	r := newRig(t, withoutSchedules, func(o *service.Options) {
		servicetest.ProcessOf(o).OnCertificate = func() (string, bool) { return problem, problem == "it expired" }
	})
	r.monitor()
	problem = "it expired"
	r.monitor()
	r.wantConditions("certificate-invalid")
	problem = ""
	r.monitor()
	r.wantAlerts(t, "from the warning to the renewal", "certificate: it expires", "certificate: it expired", "resolved certificate")
}
