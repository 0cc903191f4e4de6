package service_test

import (
	"bytes"
	"errors"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// Once a relay has served with encrypted backups, a command refuses to write an unencrypted
// one without --plain. The settings of the serving relay decide.
func TestUnencryptedBackupOfAnEncryptedStore(t *testing.T) {
	identity := testkit.AgeIdentity()
	var o service.Options
	r := newRig(t, func(x *service.Options) { o = *x })
	command := r.Local
	var logged bytes.Buffer
	service := func(to ...age.Recipient) *service.Local {
		t.Helper()
		mine, folder := o, *o.Backups
		folder.Recipients, folder.Log = to, slog.New(slog.NewTextHandler(&logged, &slog.HandlerOptions{Level: slog.LevelWarn}))
		mine.Backups, mine.BackupSchedule, mine.DrillSchedule = &folder, "", ""
		l, err := service.New(mine)
		testkit.NoError(t, err)
		return l
	}
	// serve runs a relay for the duration of one backup.
	serve := func(to ...age.Recipient) jobs.Run {
		t.Helper()
		r.Local = service(to...)
		testkit.NoError(t, r.Started(t.Context()))
		stop := r.RunScheduler()
		run := r.RunJob(admin.JobBackup, nil)
		stop()
		r.Local = command
		return run
	}
	// how summarises the outcome of a run.
	how := func(run jobs.Run) string {
		switch {
		case run.Outcome == "failed" && run.Code == "REFUSED" && strings.Contains(run.Detail, "--plain"):
			return "refused"
		case run.Outcome == "ok" && strings.Contains(string(run.Result), `"encrypted":true`):
			return "encrypted"
		case run.Outcome == "ok":
			return "plain"
		}
		return run.Outcome + " " + run.Detail
	}
	ask := func(job string, a admin.BackupArgs, want string) {
		t.Helper()
		r.Clock.Advance(time.Second)
		if got := how(r.RunJob(job, a)); got != want {
			t.Errorf("%s %+v: got %s; want %s", job, a, got, want)
		}
	}
	file := func(name string) string { return filepath.Join(t.TempDir(), name) }

	ask(admin.JobBackup, admin.BackupArgs{}, "plain")
	if got := how(serve(identity.Recipient())); got != "encrypted" {
		t.Errorf("a relay with recipients: got %s; want encrypted", got)
	}
	ask(admin.JobBackup, admin.BackupArgs{}, "refused")
	ask(admin.JobBackupFile, admin.BackupArgs{File: file("a.db")}, "refused")
	ask(admin.JobBackup, admin.BackupArgs{Plain: true}, "plain")
	ask(admin.JobBackupFile, admin.BackupArgs{File: file("b.db"), Plain: true}, "plain")
	r.Local = service(identity.Recipient())
	ask(admin.JobBackup, admin.BackupArgs{}, "encrypted")
	ask(admin.JobBackup, admin.BackupArgs{Plain: true}, "plain")
	r.Local = command
	if logged.Len() > 0 {
		t.Errorf("got %s; want no warning", &logged)
	}
	r.Clock.Advance(time.Second)
	if got := how(serve()); got != "refused" {
		t.Errorf("a relay that lost its recipients: got %s; want refused", got)
	}
	ask(admin.JobBackup, admin.BackupArgs{}, "refused")
	o.AllowUnencrypted = true
	if got := how(serve()); got != "plain" || strings.Count(logged.String(), "no longer encrypted") != 1 {
		t.Errorf("a relay that allows unencrypted backups: got %s, %s; want plain, and a warning", got, &logged)
	}
	ask(admin.JobBackup, admin.BackupArgs{}, "plain")
}

// The relay reports the end of encrypted backups only once it has stored that decision.
func TestEndOfEncryptionIsLoggedOnlyOnceStored(t *testing.T) {
	t.Parallel()
	var logged bytes.Buffer
	r := newRig(t, func(o *service.Options) {
		o.Store, o.AllowUnencrypted = fullDisk{o.Store}, true
		o.Backups.Log = slog.New(slog.NewTextHandler(&logged, nil))
	})
	r.Update(func(tx store.Tx) error { return tx.SetState(state.BackupsEncrypted, []byte("true")) })
	if err := r.Started(t.Context()); !errors.Is(err, store.ErrFull) {
		t.Fatalf("got %v; want the store's error", err)
	}
	if got := logged.String(); strings.Contains(got, "no longer encrypted") || !strings.Contains(got, "failed: record whether backups are encrypted") {
		t.Errorf("got %s; want only the failure to record the change", got)
	}
}
