package service_test

import (
	"io"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestEncryptionProblemKeepsPlainBackupsFromABackupToken(t *testing.T) {
	t.Parallel()
	r := newRig(t, withoutSchedules, func(o *service.Options) {
		o.EncryptionProblem = func() string { return "the age identity is unusable" }
	})
	c := r.connectForBackups()
	_, err := c.PlanJob(t.Context(), jobs.Request{Job: admin.JobBackup, By: "cli:cron"})
	testkit.ErrorIs(t, "plan a backup", err, errkind.ErrRefused)

	download := admin.DownloadAction{Action: byAnn, Name: manifestOf(t, r.MustRunJob(admin.JobBackup, admin.BackupArgs{Plain: true})).File}
	testkit.ErrorIs(t, "download with the token", c.DownloadBackup(t.Context(), download, io.Discard), errkind.ErrRefused)
	testkit.NoError(t, r.DownloadBackup(t.Context(), download, io.Discard))
}
