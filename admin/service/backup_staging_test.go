package service_test

import (
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestStagingCopyHasOnlyItsOwnMonitors(t *testing.T) {
	t.Parallel()
	bucket, production := admintest.StartBucket(t), new(restartableRig)
	production.rig = newRig(t, withoutSchedules, bucket.Use, func(o *service.Options) { production.options = *o })
	folder := bucket.Folder(production.Key.Public())
	publish := func(marks ...string) {
		production.restart(func(o *service.Options) { servicetest.ProcessOf(o).Marks = marks })
		production.MustRunJob(admin.JobBackup, nil)
	}
	other := admintest.New(t, admintest.Options{Key: production.Key})
	want := func(what string, want bool, marks ...string) {
		t.Helper()
		testkit.Equal(t, what, testkit.Must(other.IsStagingCopy(t.Context(), folder, marks)), want)
	}

	production.MustRunJob(admin.JobBackup, nil)
	want("before production lists its monitors", false, "own")
	publish()
	want("while production has none", true, "former")
	publish("former")
	publish("ops", "heartbeat")
	production.restart(func(*service.Options) {}) // like a command, which does not know them
	production.MustRunJob(admin.JobBackup, nil)
	want("with a former monitor of production", false, "former")
	want("with one shared monitor", false, "own", "heartbeat")
	want("without monitors", false)
	want("with its own", true, "own")
	testkit.Equal(t, "production itself", testkit.Must(production.IsStagingCopy(t.Context(), folder, []string{"new"})), false)

	bucket.SetFault(s3test.Down)
	for mark, want := range map[string]bool{"own": true, "ops": false} {
		if got, err := other.IsStagingCopy(t.Context(), folder, []string{mark}); got != want || err == nil {
			t.Errorf("%s without the bucket: got %t, %v; want %t and an error", mark, got, err, want)
		}
	}
}
