package service_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// problems returns the problems of Status that mention backups.
func (r *rig) problems() string {
	r.T.Helper()
	s, err := r.Status(r.T.Context())
	testkit.NoError(r.T, err)
	var list []string
	for _, p := range s.Problems {
		if strings.Contains(p, "backup") {
			list = append(list, p)
		}
	}
	return strings.Join(list, "\n")
}

func TestUnmountedFolder(t *testing.T) {
	t.Parallel()
	for _, below := range []string{"", "backups/relay"} {
		mount := filepath.Join(t.TempDir(), "mnt")
		r := newRig(t, func(o *service.Options) { o.Backups.Dir = filepath.Join(mount, below) })
		r.MustRunJob(admin.JobBackup, nil)
		testkit.NoError(t, os.Rename(mount, mount+".away"), os.Mkdir(mount, 0o700))

		r.Begin()
		for _, job := range []string{admin.JobBackup, admin.JobDrill} {
			if run := r.RunJob(job, nil); run.Code != "REFUSED" || !strings.Contains(run.Detail, "--new-folder") {
				t.Errorf("got %+v; want a refusal that names --new-folder", run)
			}
		}
		r.MustRunJob(admin.JobBackupFile, admin.BackupArgs{File: filepath.Join(t.TempDir(), "elsewhere.db")})
		r.monitor()
		r.wantAlerts(t, "unmounted", "backup-folder: the backup folder is not the one")
		if left, _ := os.ReadDir(mount); len(left) > 0 || !strings.Contains(r.problems(), "mount its disk") {
			t.Errorf("got %v under the mount point, problems %q; want nothing there and a problem", left, r.problems())
		}

		testkit.NoError(t, os.Remove(mount), os.Rename(mount+".away", mount))
		r.MustRunJob(admin.JobDrill, nil)

		testkit.NoError(t, os.RemoveAll(mount))
		run, err := r.StartJob(t.Context(), jobs.Request{Job: admin.JobBackup, By: "test", Confirm: true})
		if run = r.AwaitRun(run); err != nil || run.Outcome != "ok" || r.problems() != "" {
			t.Errorf("accepted: got %+v, %v, problems %q", run, err, r.problems())
		}
		testkit.NoError(t, os.RemoveAll(mount))
		if run := r.RunJob(admin.JobBackup, nil); run.Code != "REFUSED" {
			t.Errorf("the accepted folder is gone: got %+v; want a refusal", run)
		}
	}
}

func TestFolderThatMayBeRecreated(t *testing.T) {
	t.Parallel()
	var folder *backup.Folder
	r := newRig(t, func(o *service.Options) { folder = o.Backups })
	r.MustRunJob(admin.JobBackup, nil)
	testkit.NoError(t, os.RemoveAll(folder.Dir))
	r.MustRunJob(admin.JobBackup, nil) // the default folder

	first := t.TempDir()
	for _, dir := range []string{first, t.TempDir()} {
		folder.Dir = dir
		r.MustRunJob(admin.JobBackup, nil)
	}
	testkit.NoError(t, folder.ForgetOthers(), os.RemoveAll(first)) // as a start with the new setting does
	folder.Dir = first
	r.MustRunJob(admin.JobBackup, nil)
}

func TestUnusableFolderIsReportedAtStart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	testkit.NoError(t, os.WriteFile(filepath.Join(dir, "theirs"), nil, 0o600), os.Chmod(dir, 0o777))
	r := newRig(t, func(o *service.Options) { o.Backups.Dir = dir })
	r.Begin()
	if got := r.problems(); !strings.Contains(got, "other users can write") {
		t.Errorf("got %q; want the folder's mode", got)
	}
	testkit.NoError(t, os.Chmod(dir, 0o700))
	if got := r.problems(); got != "" {
		t.Errorf("after chmod: got %q; want no problem", got)
	}
}

// A backup that is blocked in a system call does not keep the relay from stopping.
func TestBlockedBackupIsAbandoned(t *testing.T) {
	t.Parallel()
	blocked, release := make(chan struct{}), make(chan struct{})
	r := newRig(t, func(o *service.Options) {
		o.FolderTimeout = time.Second // how long Close waits for the job
		o.Backups.Free = func(string) (int64, error) {
			close(blocked)
			<-release
			return 0, errors.New("the share is back")
		}
	})
	defer close(release)
	run, err := r.StartJob(t.Context(), jobs.Request{Job: admin.JobBackup, By: "test"})
	<-blocked
	testkit.NoError(t, err, r.Close())
	if run = r.AwaitRun(run); run.Detail != jobs.ErrStopped.Error() {
		t.Errorf("got %+v; want it stopped", run)
	}
}

// smallDevice is a store whose device has free bytes left.
type smallDevice struct {
	service.Store
	free *atomic.Int64
}

func (d smallDevice) Size(ctx context.Context) (store.Size, error) {
	size, err := d.Store.Size(ctx)
	size.Free, size.Disk = d.free.Load(), 1<<30
	return size, err
}

func TestRetentionShortfall(t *testing.T) {
	t.Parallel()
	var free atomic.Int64
	free.Store(1 << 30)
	r := newRig(t, func(o *service.Options) {
		o.Store, o.BackupSchedule, o.DrillSchedule = smallDevice{o.Store, &free}, "", ""
		o.Backups.Free = func(string) (int64, error) { return free.Load(), nil }
		o.Since = func() time.Duration { return 0 } // the disk job would add an alert after a minute
	})
	r.MustRunJob(admin.JobBackup, nil)
	r.MustRunJob(admin.JobBackup, nil)

	free.Store(50 << 20) // mail is refused below 32 MiB
	r.RunScheduler()
	testkit.WaitUntil(t, "a backup is pruned", func() bool { return len(r.logged("backup-prune")) > 0 })

	const want = "there is disk space for only 1 of 2 backups"
	var result backup.Manifest
	testkit.NoError(t, json.Unmarshal(r.MustRunJob(admin.JobBackup, nil).Result, &result))
	list, err := r.Backups(t.Context())
	if err != nil || len(list) != 1 {
		t.Fatalf("got %+v, %v; want one backup", list, err)
	}
	for where, got := range map[string]string{"result": result.Warning, "list": list[0].Receipt.Warning, "status": r.problems()} {
		if !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %q; want %q", where, got, want)
		}
	}
	r.monitor()
	r.wantAlerts(t, "short of space", "backup-space: "+want)
	free.Store(1 << 30)
	testkit.WaitUntil(t, "the problems clear", func() bool { return r.problems() == "" })
}

func TestDrillSkipsAFailedBackup(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.MustRunJob(admin.JobBackup, nil)
	r.MustRunJob(admin.JobBackup, nil)
	list, err := r.Backups(t.Context())
	testkit.NoError(t, err, os.WriteFile(list[0].Path, make([]byte, list[0].Receipt.Bytes), 0o600))
	if run := r.RunJob(admin.JobDrill, nil); run.Code != "UNHEALTHY" {
		t.Fatalf("got %+v; want a failed drill", run)
	}
	if run := r.MustRunJob(admin.JobDrill, nil); !strings.HasPrefix(run.Detail, filepath.Base(list[1].Path)) || !strings.Contains(r.problems(), "failed a verification or drill") {
		t.Errorf("got %q, problems %q; want the older backup drilled, and a problem", run.Detail, r.problems())
	}
	r.Clock.Advance(time.Minute)
	r.MustRunJob(admin.JobBackup, nil)
	if got := r.problems(); got != "" {
		t.Errorf("after a new backup: got %q; want no problem", got)
	}
}

func TestFailuresOfEarlierVersionsAreKept(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.MustRunJob(admin.JobBackup, nil)
	list, err := r.Backups(t.Context())
	testkit.NoError(t, err)
	row := fmt.Sprintf(`{%q:{"sha256":%q,"at":"2026-10-02T12:00:00Z","fault":"items: wrong"}}`, filepath.Base(list[0].Path), list[0].Receipt.SHA256)
	r.Update(func(tx store.Tx) error { return tx.SetState("bad-backups", []byte(row)) })
	r.Begin()
	if !strings.Contains(r.problems(), "failed a verification or drill") {
		t.Errorf("got %q; want the backup reported", r.problems())
	}
	r.MustRunJob(admin.JobVerify, admin.VerifyArgs{File: list[0].Path})
	r.Begin()
	if got := r.problems(); got != "" {
		t.Errorf("after a good verification: got %q; want no problem", got)
	}
}
