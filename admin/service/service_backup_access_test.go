package service_test

import (
	"bytes"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func (r *rig) connectForBackups() *api.Client {
	created, err := r.CreateToken(r.T.Context(), admin.CreateTokenAction{Action: byAnn, Name: "cron", Backups: true})
	testkit.NoError(r.T, err)
	if !created.ReadOnly || created.Permission() != "backups" {
		r.T.Fatalf("got %+v; want a read-only token for backups", created.TokenGrant)
	}
	return testkit.Must(api.Remote(serveTCP(r.T.(*testing.T), r.Local, r.Relay.VerifyAdminToken), created.Token, nil))
}

func manifestOf(t *testing.T, run jobs.Run) (m backup.Manifest) {
	testkit.NoError(t, json.Unmarshal(run.Result, &m))
	return m
}

func TestBackupTokenTakesDownloadsAndDrills(t *testing.T) {
	t.Parallel()
	r := newRig(t, withoutSchedules, withNewIdentity)
	c := r.connectForBackups()
	run := func(job string, args any) jobs.Run {
		t.Helper()
		q := jobs.Request{Job: job, By: "cli:cron", Args: testkit.Must(json.Marshal(args))}
		testkit.Must(c.PlanJob(t.Context(), q))
		ended := r.AwaitRun(testkit.Must(c.StartJob(t.Context(), q)))
		if ended.Outcome != "ok" || ended.AskedBy != "token:cron tcp:127.0.0.1 cli:cron" {
			t.Fatalf("got %+v; want a success in the token's name", ended)
		}
		return ended
	}
	m := manifestOf(t, run(admin.JobBackup, nil))
	run(admin.JobDrill, admin.DrillArgs{})
	for _, name := range []string{m.File, filepath.Base(m.File), restore.Latest} {
		run(admin.JobDrillFile, admin.DrillArgs{File: name})
	}
	whole := testkit.Must(os.ReadFile(m.File))
	for _, offset := range []int64{0, 1000, m.Bytes - 1} {
		var got bytes.Buffer
		testkit.NoError(t, c.DownloadBackup(t.Context(), admin.DownloadAction{Action: byAnn, Name: m.File, Offset: offset}, &got))
		if !bytes.Equal(got.Bytes(), whole[offset:]) {
			t.Errorf("from %d on: got %d bytes that differ from the file's", offset, got.Len())
		}
	}
	for _, offset := range []int64{-1, m.Bytes} {
		testkit.ErrorIs(t, "outside the file", c.DownloadBackup(t.Context(), admin.DownloadAction{Action: byAnn, Name: m.File, Offset: offset}, io.Discard), errkind.ErrBadRequest)
	}
	if status := testkit.Must(c.Status(t.Context())); !status.ReadOnly || !status.MayBackUp {
		t.Errorf("got read-only %v, may back up %v; want both", status.ReadOnly, status.MayBackUp)
	}
}

func TestBackupTokenReachesNoOtherFileOrJob(t *testing.T) {
	t.Parallel()
	r := newRig(t, withoutSchedules, withNewIdentity)
	c := r.connectForBackups()
	plain := manifestOf(t, r.MustRunJob(admin.JobBackup, admin.BackupArgs{Plain: true})).File
	unlisted := manifestOf(t, r.MustRunJob(admin.JobBackupFile, admin.BackupArgs{File: filepath.Join(t.TempDir(), "copy.db")})).File
	request := func(job, args string) jobs.Request { return jobs.Request{Job: job, Args: json.RawMessage(args)} }
	requests := []jobs.Request{
		request(admin.JobBackup, `{"plain":true}`),
		request(admin.JobBackup, `{"PLAIN":true}`),
		request(admin.JobBackup, `{"redact":true}`),
		request(admin.JobBackup, `{"take_over":true}`),
		request(admin.JobBackup, `{"file":"`+unlisted+`2"}`),
		{Job: admin.JobBackup, Confirm: true},
		request(admin.JobDrill, `{"identity":"`+unlisted+`"}`),
		request(admin.JobDrill, `{"file":"`+unlisted+`"}`),
		{Job: admin.JobDrill, Secret: []byte("an identity")},
		request(admin.JobDrillFile, `{"file":"`+unlisted+`"}`),
		request(admin.JobDrillFile, `{"file":"`+filepath.Dir(plain)+`/../relay.db"}`),
		request(admin.JobDrillFile, `{"file":"s3://other/relay/`+filepath.Base(plain)+`"}`),
		request(admin.JobDrillFile, `{"file":"`+plain+`","identity":"`+unlisted+`"}`),
	}
	for _, job := range admin.JobNames(true) {
		if job != admin.JobBackup && job != admin.JobDrill {
			requests = append(requests, jobs.Request{Job: job})
		}
	}
	for _, q := range requests {
		q.By = "cli:cron"
		_, planErr := c.PlanJob(t.Context(), q)
		_, startErr := c.StartJob(t.Context(), q)
		testkit.ErrorIs(t, "plan "+q.Job+string(q.Args), planErr, errkind.ErrRefused)
		testkit.ErrorIs(t, "start "+q.Job+string(q.Args), startErr, errkind.ErrRefused)
	}
	for name, want := range map[string]error{plain: errkind.ErrRefused, restore.Latest: errkind.ErrRefused, unlisted: errkind.ErrNotFound} {
		testkit.ErrorIs(t, "download "+name, c.DownloadBackup(t.Context(), admin.DownloadAction{Action: byAnn, Name: name}, io.Discard), want)
	}
	testkit.NoError(t, r.DownloadBackup(t.Context(), admin.DownloadAction{Action: byAnn, Name: plain}, io.Discard))
}
