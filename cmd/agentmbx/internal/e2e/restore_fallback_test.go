package e2e

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// flipBitInFile damages a backup, or repairs it again, without changing its size.
func flipBitInFile(t *testing.T, path string) {
	b := []byte(readFile(t, path))
	b[len(b)/2] ^= 1
	writeFile(t, path, string(b))
}

// wantMarked requires exactly these backups to be listed as not verified.
func (r *bucketRelay) wantMarked(want ...string) {
	r.t.Helper()
	var got []string
	for _, e := range decode[[]backup.Entry](r.t, r.run("backups", "--json")) {
		if !e.Verified {
			got = append(got, e.Path)
		}
	}
	if !slices.Equal(got, want) {
		r.t.Errorf("got the marked backups %q; want %q", got, want)
	}
}

func (r *bucketRelay) restoreReceipt(args ...string) restore.Receipt {
	r.t.Helper()
	return decode[restore.Receipt](r.t, r.run(append([]string{"restore", "--json"}, args...)...))
}

//test:bucket
func TestRestoreUsesTheOtherCopy(t *testing.T) {
	t.Parallel()
	for name, restore := range map[string]func(r *bucketRelay, file string) restore.Receipt{
		"restart": func(r *bucketRelay, _ string) restore.Receipt {
			return r.restoreReceipt("latest", "--restart", "--yes")
		},
		"dry run": func(r *bucketRelay, file string) restore.Receipt { return r.restoreReceipt(file, "--dry-run") },
		"stopped": func(r *bucketRelay, _ string) restore.Receipt {
			r.Stop()
			return r.restoreReceipt("latest")
		},
		"as the TUI asks": func(r *bucketRelay, file string) restore.Receipt {
			receipt, err := restoreAfter(r.t, r.dir, admin.RestoreAction{Name: file}, func() {})
			testkit.NoError(r.t, err)
			return receipt
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newBucketRelay(t)
			r.serveHosts()
			r.awaitRecord()
			m, _ := r.backup()
			flipBitInFile(t, m.File)
			got := restore(r, m.File)
			testkit.Equal(t, "the source", got.Source, m.Offsite)
			testkit.Contains(t, "the warnings", strings.Join(got.Warnings, "\n"), m.File+" is damaged")
			testkit.Equal(t, "the losses", strings.Join(got.Degraded, "\n"), "")
			r.wantMarked(m.File)
		})
	}
}

//test:bucket
func TestRestoreAtStartUsesTheOtherCopy(t *testing.T) {
	r := serveWithoutShell(t)
	first, _ := r.backup()
	r.Stop()
	r.zeroHeader()
	flipBitInFile(t, first.File)
	r.serve(restoreLatest, forceOnce)
	wantPull(t, r.beta, r.process, 2)
	r.wantLogged("file=" + first.Offsite)
	r.awaitBackup()

	r.push()
	second, key := r.backup()
	r.Stop()
	testkit.NoError(t, os.Remove(filepath.Join(r.dir, "relay.db")))
	r.flipBit(key)
	r.serve()
	wantPull(t, r.beta, r.process, 3)
	r.wantMarked(first.File, second.Offsite)
}

//test:bucket
func TestRestoreOfAnOlderBackupIsReported(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	older, _ := r.backup()
	newer, key := r.backup()
	flipBitInFile(t, newer.File)
	r.flipBit(key)
	skipped := filepath.Base(newer.File) + " is damaged and was skipped"
	for _, when := range []string{"found by the relay", "marked earlier"} {
		got := r.restoreReceipt("latest", "--dry-run")
		testkit.Equal(t, when, got.Source, older.File)
		testkit.Contains(t, when, strings.Join(got.Degraded, "\n"), skipped)
		if when == "found by the relay" {
			r.Stop()
		}
		r.wantMarked(newer.File, newer.Offsite)
	}
	r.run("admin", "backups", "download", "latest", t.TempDir()).want(t, 0, skipped)
	r.run("verify", "latest").want(t, 0, skipped)
	r.run("drill", "latest").want(t, 0, skipped)
	r.run("verify", "latest", "--quiet").want(t, 0, skipped)
	r.run("drill", "latest", "--quiet").want(t, 0, skipped)
	r.run("restore", newer.File).want(t, 5, "its other copy failed too")

	flipBitInFile(t, newer.File)
	testkit.Equal(t, "the source", r.restoreReceipt(newer.Offsite).Source, newer.File)
	r.wantMarked(newer.Offsite)
}

//test:bucket
func TestRestoreMarksOnlyDamage(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.backup()
	m, _ := r.backup()
	r.Stop()
	for _, name := range []string{"latest", m.Offsite} {
		r.runWith([]string{"MBX_BACKUP_AGE_IDENTITY=" + newIdentity(t).String()}, "restore", name).want(t, 5, "may be intact")
	}
	r.wantMarked()

	flipBitInFile(t, m.File)
	r.runWith(withoutBucket, "restore", "latest").want(t, 5, "bucket may have a good copy")
	testkit.NoError(t, os.Remove(m.File+".failed"))
	r.bucket.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if strings.HasSuffix(q.URL.Path, ".db.age") {
			reject(w, q, next)
		} else {
			next.ServeHTTP(w, q)
		}
	})
	r.run("restore", "latest").want(t, 1, "its other copy was tried")
	r.wantMarked(m.File)
}

//test:bucket
func TestBackupThatSavedTheRelayDidNotCrash(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.backup()
	r.loseVolume()
	r.serve()
	r.awaitBackup()
	runs := r.run("admin", "jobs", "runs", "backup")
	runs.want(t, 0, "restored from this backup")
	if strings.Contains(runs.out, store.OutcomeCrashed) {
		t.Errorf("got a crashed run:\n%s", runs.out)
	}
}

// The backup that follows the restore does not prune the copy that the restore has marked.
//
//test:bucket
func TestListAfterRestoringTheOtherCopy(t *testing.T) {
	r := newBucketRelay(t, "MBX_BACKUP_KEEP=1")
	r.serveHosts()
	m, _ := r.backup()
	flipBitInFile(t, m.File)
	r.restoreReceipt("latest", "--restart", "--yes")
	r.awaitBackup()
	r.wantMarked(m.File)
	r.run("backups").want(t, 0, filepath.Base(r.status().Backup.Path)+" was taken after a restore")
}
