package e2e

//test:file bucket

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var servesOrHolds = regexp.MustCompile(`\nrelay key |cannot start`)

// Real hosts send mail before and after a backup, while the recipient is offline. The relay
// then loses its folder and must recover with only its environment variables.
//
//test:smoke
func TestLostVolumeEndToEnd(t *testing.T) {
	r := newBucketRelay(t, "MBX_BACKUP_WAITING_MAIL=off") // so that the sender must resend the newer mail
	r.serve()
	home, work, stolen := newHome(t, "home"), newHome(t, "work"), newHome(t, "stolen")
	pairHomes(t, home, work)
	for _, h := range []*homeDir{home, work, stolen} {
		h.run("relay", "set", r.url, "--key", r.key.Fingerprint())
	}
	stolen.start("--no-lan")
	testkit.WaitUntil(t, "the host has enrolled", func() bool { return r.status().Totals.Enrolments == 1 })
	stolen.daemon.Stop()
	home.start("--no-lan")
	send := func(from, to *homeDir, n int) {
		for range n {
			if _, err := from.send(to, fmt.Sprint(from.name, len(from.sent))); err != nil {
				t.Fatal(err)
			}
		}
		testkit.WaitUntil(t, "the relay has accepted the mail", func() bool { return from.column[int]("SELECT count(*) FROM outbox")[0] == 0 })
	}
	work.start("--no-lan")
	send(home, work, 2) // delivered before the backup
	send(work, home, 2)
	converge(t, testkit.Timeout, home, work)
	work.daemon.Stop()
	send(home, work, 3) // queued in the backup
	r.backup()
	r.revoke("stolen")
	send(home, work, 3) // only in the lost store
	r.awaitRecord()
	home.daemon.Stop()
	epoch := r.epoch

	r.loseVolume()
	r.serve()
	if got := r.status().Totals.Items; r.epoch == epoch || got != 3 {
		t.Errorf("got epoch %s and %d items; want a new epoch and the 3 of the backup", r.epoch, got)
	}
	home.start("--no-lan")
	work.start("--no-lan")
	converge(t, testkit.Timeout, home, work)
	stolen.start("--no-lan")
	testkit.WaitUntil(t, "the revoked host is refused", func() bool {
		return strings.Contains(runProgram(t, nil, "doctor", "--home", stolen.dir).out, "revoked")
	})
	if got := r.status().Totals.Enrolments; got != 2 {
		t.Errorf("got %d live hosts; want 2", got)
	}
	r.awaitBackup()
	r.run("status").want(t, 0, "2 backups")
}

func TestLostVolumeKeepsBlocksAndConfiguration(t *testing.T) {
	r := newBucketRelay(t)
	config := filepath.Join(r.dir, backup.ConfigFile)
	if err := os.Mkdir(r.dir, 0o700); err != nil {
		t.Fatal(err)
	}
	r.env = append(r.env, "MBX_BACKUP_AGE_RECIPIENT=")
	recipient := "backup.age_recipient: " + r.identity.Recipient().String() + "\n"
	writeFile(t, config, recipient+"limits.retention_days: 3\n")
	r.serveHosts()
	gamma := newClient("gamma")
	r.run("admin", "enrolments", "block", "beta", "--for", "1h", "--reason", "a loop", "--yes").want(t, 0, "")
	r.backup()
	r.run("admin", "enrolments", "unblock", "beta", "--yes").want(t, 0, "")
	r.run("admin", "deny", "add", "--host", gamma.Pub().Fingerprint(), "--reason", "never enrolled", "--yes").want(t, 0, "")
	writeFile(t, config, recipient+"limits.retention_days: 5\n")
	r.run("config", "reload").want(t, 0, "")
	r.revoke("alpha")
	r.Stop() // uploads what is pending

	r.loseVolume()
	r.serve()
	r.wantKeptOut(r.alpha)
	r.wantKeptOut(gamma)
	r.beta.enrol(t, r.url)
	wantResponse(t, r.url+"/v2/relay/info", "", http.StatusOK, `"retention_days":5`)
}

func TestLostVolumeBeforeTheFirstBackup(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.Stop()
	r.revoke("alpha") // with the relay stopped
	r.loseVolume()
	r.serve()
	r.wantKeptOut(r.alpha)
	r.beta.enrol(t, r.url)
	wantSubstrings(t, r.Output.String(), "revocations but no backup")
}

func TestRestoreFallsBackPastDamagedBackups(t *testing.T) {
	r := newBucketRelay(t, "MBX_BACKUP_WAITING_MAIL=off") // so that the mail shows which backup was restored
	r.serveHosts()
	var keys []string
	for range 4 {
		r.push()
		_, key := r.backup()
		keys = append(keys, key)
	}
	r.loseVolume()
	r.bucket.Put(keys[3], r.bucket.Get(keys[3])[:1000])
	r.flipBit(keys[2])
	r.bucket.Put(keys[1]+".json", []byte("{}"))
	r.flipBit(keys[0])
	r.run("serve").want(t, 5, "all 4 backups in it are damaged")
	r.wantNoStore()

	r.flipBit(keys[0])
	r.serve()
	wantPull(t, r.beta, r.process, 1)
	if got := strings.Count(r.Output.String(), "ERROR msg=\"skipping a damaged backup"); got != 3 {
		t.Errorf("got %d errors about skipped backups; want 3:\n%s", got, r.Output)
	}
	r.run("log", "--op", "restore", "--json").want(t, 0, filepath.Base(keys[3])+" is damaged")
}

func TestRelayNeverStartsEmptyBesideItsBucket(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.push()
	r.backup()
	r.loseVolume()
	other, err := wire.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		env  string
		code int
		says string
	}{
		{"AWS_ACCESS_KEY_ID=mistyped", 1, "InvalidAccessKeyId"},
		{"MBX_BACKUP_URL=s3://mistyped/relay", 1, "NoSuchBucket"},
		{"MBX_RELAY_KEY=", 3, r.key.Fingerprint()},
		{"MBX_RELAY_KEY=" + other.Seed(), 3, r.key.Fingerprint()},
		{"MBX_BACKUP_AGE_IDENTITY=", 2, "MBX_BACKUP_AGE_IDENTITY"},
		{"MBX_BACKUP_AGE_IDENTITY=" + newIdentity(t).String(), 5, "identities"},
		{"MBX_RELAY_RESTORE_IF_EMPTY=false", 3, "MBX_RELAY_INIT"},
		{"MBX_RELAY_RESTORE_IF_EMPTY=false MBX_RELAY_KEY=", 3, "MBX_RELAY_INIT"},
		{"MBX_BACKUP_URL=", 2, "requires a bucket"},
		{"MBX_BACKUP_AGE_RECIPIENT= MBX_BACKUP_AGE_IDENTITY= MBX_BACKUP_URL=" + bucketURL + "-new", 2, "requires encryption"},
		{"AWS_SECRET_ACCESS_KEY=", 2, "requires credentials"},
		{"MBX_BACKUP_URL=" + bucketURL + "-mistyped RAILWAY_SERVICE_ID=s RAILWAY_VOLUME_MOUNT_PATH=" + r.dir, 3, "correct MBX_BACKUP_URL"},
	} {
		r.runWith(strings.Fields(c.env), "serve").want(t, c.code, c.says)
		r.wantNoStore()
	}

	r.bucket.SetFault(s3test.Down)
	r.launch("MBX_RELAY_INIT=true") // this must not skip the restore
	if status, problems := readiness(t, r.awaitHold()); status != http.StatusServiceUnavailable {
		t.Errorf("during an outage: got /readyz %d, %q; want 503", status, problems)
	}
	r.wantNoStore()
	r.bucket.SetFault(nil)
	r.awaitServing()
	wantPull(t, r.beta, r.process, 1)
}

// Without MBX_RELAY_RESTORE_IF_EMPTY, a failing bucket does not delay a first start. If the
// bucket later turns out to hold an earlier store's backups, the relay reports and keeps
// them.
func TestNewStoreKeepsTheBackupsOfAnEarlierOne(t *testing.T) {
	r := newBucketRelay(t, "MBX_RELAY_RESTORE_IF_EMPTY=false", "MBX_BACKUP_KEEP=1")
	r.serveHosts()
	r.push()
	old, _ := r.backup()
	r.revoke("alpha")
	r.awaitRecord()
	r.loseVolume()
	r.bucket.SetFault(reject)
	r.serve()
	r.run("backup").want(t, 1, "but not off-site")
	if r.status().Job(admin.JobBackup).Wanted == "" {
		t.Fatal("the relay does not plan to retry the failed upload")
	}
	r.Stop()
	// If the scheduler has already retried, it would wait 15 minutes. A new request is due at once.
	s, err := sqlite.Open(t.Context(), sqlite.Options{Dir: r.dir, Key: r.key})
	testkit.NoError(t, err)
	err = s.Update(t.Context(), func(tx store.Tx) error { return jobs.MarkDue(tx, admin.JobBackup, "an upload failed") })
	testkit.NoError(t, errors.Join(err, s.Close()))
	r.bucket.SetFault(nil)
	r.serve()
	testkit.WaitUntil(t, "status reports the earlier store", func() bool { return strings.Contains(r.run("status").out, "backups of an earlier one") })
	testkit.WaitUntil(t, "a scheduled backup is refused", func() bool { return strings.Contains(r.run("status").out, "the last backup failed: refused") })
	r.backup()
	r.backup()
	r.awaitRecord()
	r.wantKeptOut(r.alpha)
	r.loseVolume()

	r.serve("MBX_RELAY_RESTORE_FROM=" + old.Offsite)
	wantPull(t, r.beta, r.process, 1)
	r.wantKeptOut(r.alpha)
}

func TestRestoreFromABucketHappensOnce(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.backup()
	r.push()
	r.Stop()
	r.serve("MBX_RELAY_RESTORE_FROM=" + bucketURL + "/")
	wantPull(t, r.beta, r.process, 1)
	wantRestored(t, r.dir, restoredMail{fromBackup: 0, kept: 1})
	epoch := r.epoch
	r.awaitBackup()
	r.push()
	r.Stop()
	r.bucket.SetFault(reject)
	r.serve("MBX_RELAY_RESTORE_FROM=" + bucketURL)
	wantPull(t, r.beta, r.process, 2)
	testkit.Equal(t, "the epoch", r.epoch, epoch)
}

func TestLeftoverRestoreFromDoesNotHideNewerBackups(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	old, _ := r.backup()
	r.push()
	r.backup()
	r.loseVolume()
	r.env = append(r.env, "MBX_RELAY_RESTORE_FROM="+old.Offsite)
	r.serve()
	wantRestored(t, r.dir, restoredMail{kept: 1}) // the old backup this first time, with the newest one's mail
	r.awaitBackup()
	r.push()
	r.push()
	r.backup()
	r.loseVolume()
	r.serve()
	wantRestored(t, r.dir, restoredMail{fromBackup: 3})
	wantPull(t, r.beta, r.process, 3)
}

func TestLostVolumeRightAfterARekey(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.push()
	r.backup()
	r.Stop()
	key, err := wire.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	r.env = append(r.env, "MBX_RELAY_KEY="+key.Seed())
	r.run("rekey", "--confirm", r.key.Fingerprint()).want(t, 0, "")
	r.revoke("alpha") // uploads a revocation record under the new key, but no backup
	r.loseVolume()
	r.serve()
	wantPull(t, r.beta, r.process, 1)
	r.wantKeptOut(r.alpha)
}

func TestNewerLocalBackupIsPreferred(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.backup()
	r.bucket.SetFault(reject)
	r.push()
	r.revoke("alpha")
	r.run("backup").want(t, 1, "but not off-site")
	r.Stop()
	writeFile(t, filepath.Join(r.dir, "relay.db"), "")
	r.bucket.SetFault(nil)
	r.serve()
	wantPull(t, r.beta, r.process, 1)
	r.wantKeptOut(r.alpha)
}

func TestRecoveredRelayIsHealthyAtOnce(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.backup()
	r.backup()
	r.loseVolume()
	uploading := r.stallAt(1, func(q *http.Request) bool { return q.Method == http.MethodPut && strings.HasSuffix(q.URL.Path, ".age") })
	r.serve()
	<-uploading
	if _, problems := readiness(t, r.url); len(problems) > 0 {
		t.Errorf("got problems %q during the first backup; want none", problems)
	}
	r.run("status").want(t, 0, "")
}

func TestRecordsAloneDoNotOverrideLocalBackups(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.awaitRecord()
	m, key := r.backup()
	r.Stop()
	r.bucket.Delete(key + ".json")
	writeFile(t, filepath.Join(r.dir, "relay.db"), "")
	r.run("serve").want(t, 3, m.File)
}

func TestRestoreOfAFileMergesTheBucketsRevocations(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	file := filepath.Join(t.TempDir(), "copy.db.age")
	r.run("backup", file).want(t, 0, "")
	r.revoke("alpha")
	r.Stop()
	r.bucket.SetFault(reject)
	r.run("restore", file).want(t, 0, "were not merged") // allowed, because the replaced store has the revocations
	r.loseVolume()
	r.run("restore", file).want(t, 1, "--force")
	r.run("restore", file, "--force", "--dry-run").want(t, 0, "were not merged")
	r.bucket.SetFault(nil)
	r.run("restore", file).want(t, 0, "1 revocation,")
	r.serve()
	r.wantKeptOut(r.alpha)
}

// A recovery that skipped a damaged backup stays a problem, also after a restart and a
// second recovery, until the operator acknowledges it.
func TestDegradedRecoveryNeedsAcknowledgement(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.backup()
	_, newest := r.backup()
	r.loseVolume()
	r.flipBit(newest)
	r.serve()
	const problem = "a restore could not recover everything: the newer backup"
	r.awaitProblem(problem)
	r.awaitBackup()
	r.backup()
	r.loseVolume()
	r.serve()
	r.awaitProblem(problem)

	acknowledge := []string{"admin", "conditions", "acknowledge", "recovery-degraded", "--yes"}
	r.run(append(acknowledge[:4:4], "--dry-run")...).want(t, 0, "would acknowledge")
	r.run("admin", "conditions").want(t, 0, problem)
	r.run("admin", "conditions", "acknowledge", "store-full", "--yes").want(t, 3, "cannot be acknowledged")
	r.run(acknowledge...).want(t, 0, "acknowledged that "+problem)
	r.run(acknowledge...).want(t, 4, "no degraded recovery")
	r.Stop()
	r.serve()
	r.awaitHealthy()
}
