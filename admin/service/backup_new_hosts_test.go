package service_test

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// The scheduler polls every five seconds.
//
//test:slow
func TestRunningRelayBacksUpANewHost(t *testing.T) {
	t.Parallel()
	onBothStores(t, func(t *testing.T, o admintest.Options) {
		t.Parallel()
		o.Clock = testkit.NewClock(time.Now())
		schedule := func(o *service.Options) { o.BackupSchedule = "0 0 29 2 *" }
		o.Admin = []func(*service.Options){schedule, admintest.StartBucket(t).Use}
		r := &rig{Rig: admintest.New(t, o)}
		r.MustRunJob(admin.JobBackup, nil)
		r.Clock.Advance(time.Second)
		r.enrol("sleeper")
		r.Clock.Advance(10 * time.Minute)
		r.RunScheduler()
		testkit.WaitUntil(t, "the bucket has a backup for the host", func() bool {
			newest := testkit.Must(r.Status(t.Context())).Offsite.Backup
			return newest != nil && newest.Receipt.NewHosts && newest.Receipt.Enrolments == 1
		})
	})
}
