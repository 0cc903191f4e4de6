package service_test

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/safefile/sharetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// Not parallel: it counts goroutines.
func TestHungShare(t *testing.T) {
	dir, server := sharetest.Mount(t, t.TempDir())
	r := newRig(t, func(o *service.Options) { o.Backups.Dir, o.FolderTimeout = dir, 500*time.Millisecond })
	r.MustRunJob(admin.JobBackup, nil)
	testkit.NoError(t, server.Signal(syscall.SIGSTOP))
	defer server.Signal(syscall.SIGCONT)
	testkit.WaitUntil(t, "the hang is reported", func() bool { return strings.Contains(r.problems(), "is not responding") })

	r.Begin()
	before := runtime.NumGoroutine()
	for range 50 {
		if s, err := r.Status(t.Context()); err != nil || s.Backup == nil {
			t.Fatalf("got %+v, %v; want the last known backup", s.Backup, err)
		}
	}
	if _, err := r.Backups(t.Context()); err == nil {
		t.Error("got a list; want an error")
	}
	if run := r.RunJob(admin.JobBackup, nil); !strings.Contains(run.Detail, "is not responding") {
		t.Errorf("got %+v; want a failed backup", run)
	}
	r.MustRunJob(admin.JobBackupFile, admin.BackupArgs{File: filepath.Join(t.TempDir(), "elsewhere.db")})
	r.monitor()
	r.wantAlerts(t, "hung", "backup-folder: the backup folder is not responding")
	if after := runtime.NumGoroutine(); after > before+10 {
		t.Errorf("got %d goroutines; want about %d", after, before)
	}

	testkit.NoError(t, server.Signal(syscall.SIGCONT))
	testkit.WaitUntil(t, "the folder responds", func() bool { return !strings.HasPrefix(r.problems(), "the backup folder") })
	r.MustRunJob(admin.JobBackup, nil)
	testkit.WaitUntil(t, "the problems clear", func() bool { return r.problems() == "" })
}

//test:slow
func TestShareWithFixedModes(t *testing.T) {
	t.Parallel()
	for _, options := range []string{
		"--force-user=1234 --perms=0777 --chmod-deny --chown-deny",
		"--perms=0777 --chmod-ignore --chown-ignore",
		"--create-for-user=1234 --chown-deny",
		"--perms=0755 --chmod-deny -o direct_io", // no shared mmap, so no write-ahead log
	} {
		t.Run(options, func(t *testing.T) {
			dir, _ := sharetest.Mount(t, t.TempDir(), strings.Fields(options)...)
			id := testkit.AgeIdentity()
			idFile := filepath.Join(t.TempDir(), "identity")
			testkit.NoError(t, os.WriteFile(idFile, []byte(id.String()), 0o600))
			var partial string
			r := newRig(t, func(o *service.Options) {
				o.Backups.Dir, o.Backups.Keep, o.Backups.Recipients = dir, 1, []age.Recipient{id.Recipient()}
				o.IdentityFile = idFile
				partial = filepath.Join(dir, "cut.db."+strings.ReplaceAll(o.Backups.Key.Fingerprint(), "-", "")[:8]+".partial")
			})
			testkit.NoError(t, os.WriteFile(partial, nil, 0o600), os.WriteFile(filepath.Join(dir, "theirs"), nil, 0o600))
			r.Begin()
			r.MustRunJob(admin.JobBackup, nil)
			r.MustRunJob(admin.JobBackup, nil)
			r.MustRunJob(admin.JobDrill, nil)
			list, err := r.Backups(t.Context())
			if _, left := os.Stat(partial); err != nil || len(list) != 1 || left == nil || r.problems() != "" {
				t.Fatalf("got %+v, %v, partial file %v, problems %q; want one backup and nothing else", list, err, left, r.problems())
			}
			r.MustRunJob(admin.JobVerify, admin.VerifyArgs{File: list[0].Path})
		})
	}
}

// A read-only folder is reported, can be verified and drilled, and its failures are kept.
func TestReadOnlyShare(t *testing.T) {
	t.Parallel()
	disk := t.TempDir()
	dir, _ := sharetest.Mount(t, disk, "-r")
	var folder *backup.Folder
	r := newRig(t, func(o *service.Options) { folder, o.Backups.Dir = o.Backups, disk })
	r.MustRunJob(admin.JobBackup, nil)
	folder.Dir = dir
	r.Begin()
	if got := r.problems(); !strings.Contains(got, "read-only") {
		t.Errorf("got %q; want the folder reported", got)
	}
	r.MustRunJob(admin.JobDrill, nil)
	list, err := r.Backups(t.Context())
	name := filepath.Base(list[0].Path)
	testkit.NoError(t, err, os.WriteFile(filepath.Join(disk, name), make([]byte, list[0].Receipt.Bytes), 0o600))
	r.RunJob(admin.JobVerify, admin.VerifyArgs{File: name})
	if list, err = r.Backups(t.Context()); err != nil || list[0].Verified {
		t.Errorf("got %+v, %v; want it listed as failed", list, err)
	}
}
