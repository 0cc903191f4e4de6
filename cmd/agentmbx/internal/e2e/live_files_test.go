package e2e

import (
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// lockedRelay is a running relay with an evidence sink and one backup.
type lockedRelay struct {
	t           *testing.T
	api         *api.Client
	dir, backup string
}

// missingLock asks the kernel, and returns the name of a file that the relay has not locked, or "".
func (r lockedRelay) missingLock() string {
	const sharedByte, inUseByte = 1<<30 + 2, 128 // SQLite locks these while a WAL database is open
	for name, offset := range map[string]int64{"relay.db": sharedByte, "relay.db-shm": inUseByte} {
		f, err := os.Open(filepath.Join(r.dir, name))
		if err != nil {
			return name
		}
		lock := unix.Flock_t{Type: unix.F_WRLCK, Start: offset, Len: 1}
		testkit.NoError(r.t, unix.FcntlFlock(f.Fd(), unix.F_GETLK, &lock), f.Close())
		if lock.Type == unix.F_UNLCK {
			return name
		}
	}
	if _, held, err := sqlite.ReadHolder(r.dir); err != nil || !held {
		return "relay.lock"
	}
	return ""
}

func (r lockedRelay) wantLocks(request string, outcome any) {
	r.t.Helper()
	if name := r.missingLock(); name != "" {
		r.t.Fatalf("%s is not locked after %s, which returned: %v", name, request, outcome)
	}
}

// runJob uses the API, because the CLI reads some files itself.
func (r lockedRelay) runJob(job string, args any) (detail string) {
	r.t.Helper()
	q := jobs.Request{Job: job, By: "test", Args: testkit.Must(json.Marshal(args))}
	run := testkit.Must(r.api.StartJob(r.t.Context(), q))
	testkit.WaitUntil(r.t, "the job ends", func() bool {
		run = testkit.Must(r.api.Run(r.t.Context(), run.ID))
		return run.Outcome != ""
	})
	r.wantLocks(job+" "+string(q.Args), run.Detail)
	return run.Detail
}

func (r lockedRelay) nameInRequests(path string) {
	r.runJob(admin.JobVerify, admin.VerifyArgs{File: path})
	r.runJob(admin.JobVerify, admin.VerifyArgs{File: r.backup, Identity: path})
	r.runJob(admin.JobDrillFile, admin.DrillArgs{File: path})
	r.runJob(admin.JobBackupFile, admin.BackupArgs{File: path})
	if r.planRestore(path) == nil {
		r.t.Errorf("got a plan to restore %s; want an error", path)
	}
}

func (r lockedRelay) planRestore(path string) error {
	_, err := restoreAfter(r.t, r.dir, admin.RestoreAction{File: path, DryRun: true}, nil)
	r.wantLocks("a plan to restore "+path, err)
	return err
}

// replaceOwnFiles puts a link to target in place of each file that the relay finds by itself.
func (r lockedRelay) replaceOwnFiles(target string, link func(from, to string) error) {
	ctx, action, aside := r.t.Context(), admin.Action{Actor: "test"}, filepath.Join(r.dir, "aside")
	for _, path := range []string{r.backup, r.backup + ".json", r.backup + ".failed", filepath.Join(r.dir, "agentmbx.yaml"), filepath.Join(r.dir, "backup-folders.json")} {
		existed := os.Rename(path, aside) == nil
		testkit.NoError(r.t, link(target, path))
		err := r.api.DownloadBackup(ctx, admin.DownloadAction{Action: action, Name: filepath.Base(r.backup)}, io.Discard)
		r.wantLocks("a listing and a download with a link at "+path, err)
		_, err = r.api.Reload(ctx, action)
		r.wantLocks("a reload with a link at "+path, err)
		_, err = r.api.Diagnostics(ctx, action)
		r.wantLocks("a support bundle's request with a link at "+path, err)
		testkit.NoError(r.t, os.Remove(path))
		if existed {
			testkit.NoError(r.t, os.Rename(aside, path))
		}
	}
}

func TestRequestsKeepTheRelaysLocks(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "agentmbx.yaml"), "evidence: true")
	serve(t, dir)
	taken := decode[backup.Manifest](t, runProgram(t, nil, "relay", "backup", "--json", "--store-dir", dir))
	r := lockedRelay{t, api.At(dir), dir, taken.File}
	r.wantLocks("the start", nil)
	testkit.NoError(t, r.planRestore(r.backup))
	for _, name := range []string{"relay.db", "relay.db-wal", "relay.db-shm", "relay.lock"} {
		live := filepath.Join(dir, name)
		r.nameInRequests(live)
		for _, link := range []func(from, to string) error{os.Symlink, os.Link} {
			other := filepath.Join(t.TempDir(), "other.db")
			testkit.NoError(t, link(live, other))
			r.nameInRequests(other)
			r.replaceOwnFiles(live, link)
		}
	}

	// The sink is locked only during a pass, which may begin during any read.
	sink := filepath.Join(t.TempDir(), "sink.db")
	testkit.WaitUntil(t, "the relay creates its sink", func() bool { return os.Link(filepath.Join(dir, "evidence.db"), sink) == nil })
	wantSubstrings(t, r.runJob(admin.JobVerify, admin.VerifyArgs{File: sink}), "a database that is in use")

	// Marking a damaged backup would otherwise overwrite the store.
	writeFile(t, r.backup, "damaged")
	testkit.NoError(t, os.Link(filepath.Join(dir, "relay.db"), r.backup+".failed"))
	r.runJob(admin.JobVerify, admin.VerifyArgs{File: r.backup})
	runProgram(t, nil, "relay", "backup", "--store-dir", dir).want(t, 0, "verified")
}
