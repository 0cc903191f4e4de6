package e2e

//test:file bucket

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// verified returns the URLs of the verified backups in the bucket.
func (r *bucketRelay) verified() (urls []string) {
	r.t.Helper()
	for _, e := range decode[[]backup.Entry](r.t, r.run("backups", "--json")) {
		if e.Verified && offsite.IsURL(e.Path) {
			urls = append(urls, e.Path)
		}
	}
	return urls
}

func TestBucketCommands(t *testing.T) {
	r := newBucketRelay(t, "MBX_BACKUP_KEEP=2", openMetrics)
	r.serveHosts()
	r.push()
	r.backup()
	older, _ := r.backup()
	newest, key := r.backup()
	if got := r.verified(); !slices.Equal(got, []string{newest.Offsite, older.Offsite}) {
		t.Fatalf("got %q; want the last two", got)
	}
	for _, key := range r.bucket.Keys() {
		if b := r.bucket.Get(key); bytes.Contains(b, []byte("SQLite format")) || bytes.Contains(b, []byte("alpha")) {
			t.Errorf("%s is not encrypted", key)
		}
	}
	r.run("backup", "--plain").want(t, 3, "requires encryption: omit --plain; for an unencrypted copy, run agentmbx relay backup FILE --plain on the relay's machine")
	r.run("backup", filepath.Join(t.TempDir(), "plain.db"), "--plain").want(t, 0, "")
	r.run("backup", bucketURL).want(t, 2, "MBX_BACKUP_URL")
	r.run("verify", newest.Offsite).want(t, 0, "a good backup")
	r.run("verify", bucketURL+"/relay-20200101T000000Z-000001.db.age").want(t, 4, "there is no")
	r.run("admin", "backups", "verify", "s3://another-bucket/relay").want(t, 2, "not in this relay's folder")
	if d := decode[drill.Receipt](t, r.run("drill", "--json")); !d.Passed || d.Source != drill.FromOffsite || d.File != newest.Offsite || d.Items != 1 {
		t.Errorf("got drill %+v; want the off-site copy restored", d)
	}

	r.flipBit(key) // the local copy is still good
	r.run("drill").want(t, 5, "SHA-256 differs")
	if got := r.verified(); !slices.Equal(got, []string{older.Offsite}) {
		t.Errorf("after the failed drill: got %q; want only the older one", got)
	}
	r.run("status").want(t, 5, "newest off-site backup is damaged")
	r.run("drill").want(t, 0, older.Offsite)
	r.flipBit(key)
	r.run("verify", newest.Offsite).want(t, 0, "a good backup")
	r.run("status").want(t, 0, "2 backups")
	wantResponse(t, r.url+"/metrics", "", http.StatusOK, "agentmbx_offsite_backups 2")

	r.loseVolume()
	r.runWith([]string{"MBX_RELAY_KEY="}, "backups").want(t, 0, newest.Offsite)
	r.run("verify", bucketURL).want(t, 0, newest.Offsite)
	r.run("drill").want(t, 0, "drill passed")
	r.run("restore", older.Offsite, "--dry-run").want(t, 0, older.Offsite)
	r.wantNoStore()
	r.run("restore", bucketURL).want(t, 0, newest.Offsite)
}

func TestDrillWithoutTheIdentity(t *testing.T) {
	r := newBucketRelay(t, "MBX_BACKUP_AGE_IDENTITY=", "MBX_RELAY_RESTORE_IF_EMPTY=")
	r.serveHosts()
	_, key := r.backup()
	r.run("drill").want(t, 0, "checked only the hash")
	r.run("status").want(t, 0, "checked only the off-site hash")
	r.flipBit(key)
	r.run("drill").want(t, 5, "SHA-256 differs")
}

func TestIdentityOfAnotherRecipient(t *testing.T) {
	r := newBucketRelay(t, "MBX_BACKUP_AGE_IDENTITY="+newIdentity(t).String())
	r.run("config", "check").want(t, 2, "does not match")
	r.serve()
	r.run("status").want(t, 5, "does not match")
}

func TestWarningAboutSettingsOnTheVolume(t *testing.T) {
	r := newBucketRelay(t, "MBX_BACKUP_URL=")
	if err := os.Mkdir(r.dir, 0o700); err != nil {
		t.Fatal(err)
	}
	writeFile(t, filepath.Join(r.dir, backup.ConfigFile), "backup.url: "+bucketURL+"\n")
	r.serve()
	wantSubstrings(t, r.Output.String(), "set them in the environment: backup.url")
}

func TestUnencryptedBucketOnRequest(t *testing.T) {
	r := newBucketRelay(t, "MBX_BACKUP_AGE_RECIPIENT=", "MBX_BACKUP_AGE_IDENTITY=", "MBX_BACKUP_ALLOW_UNENCRYPTED=true")
	r.serveHosts()
	r.push()
	r.backup()
	r.revoke("alpha")
	r.awaitRecord()
	r.loseVolume()
	r.serve()
	wantPull(t, r.beta, r.process, 1)
	r.wantKeptOut(r.alpha)
}

func TestFailingBucket(t *testing.T) {
	hook := &webhook{status: http.StatusOK}
	alerts := httptest.NewServer(hook)
	t.Cleanup(alerts.Close)
	r := newBucketRelay(t, fmt.Sprintf(`MBX_ALERTS={"channels":{"ops":{"type":"webhook","url":%q}}}`, alerts.URL), openMetrics)
	r.serveHosts()
	r.awaitRecord()

	// Requests hang until the test lets them fail.
	hanging, release := make(chan struct{}, 100), make(chan struct{})
	r.bucket.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		_, _ = io.Copy(io.Discard, q.Body)
		select {
		case hanging <- struct{}{}:
		default:
		}
		select {
		case <-release:
			reject(w, q, next)
		case <-q.Context().Done():
		}
	})
	newClient("gamma").enrol(t, r.url)
	r.revoke("gamma")
	<-hanging
	r.push()
	wantPull(t, r.beta, r.process, 1)
	if o := r.status().Offsite; o.Lag == 0 {
		t.Errorf("got %+v; want a lag", o)
	}

	close(release)
	r.run("backup").want(t, 1, "but not off-site")
	r.run("backups").want(t, 1, "the list is incomplete")
	testkit.WaitUntil(t, "an alert is sent", func() bool { return strings.Contains(hook.received(), "the bucket cannot be updated") })
	r.run("status").want(t, 5, "AccessDenied")
	wantResponse(t, r.url+"/metrics", "", http.StatusOK, "agentmbx_offsite_failing 1")
	if status, problems := readiness(t, r.url); status != http.StatusOK || len(problems) == 0 {
		t.Errorf("got /readyz %d, %q; want 200 and a problem", status, problems)
	}

	// A retry that overlapped the bucket's recovery would be followed by a second backup.
	testkit.WaitUntil(t, "the scheduler's retry has failed", func() bool {
		j := r.status().Job(admin.JobBackup)
		return j.Running == nil && j.Last != nil && j.Last.AskedBy == jobs.BySchedule
	})
	r.bucket.SetFault(nil)
	r.awaitRecord()
	testkit.WaitUntil(t, "the relay is healthy", func() bool { return r.run("status").code == 0 })
	if list := decode[[]backup.Entry](t, r.run("backups", "--json")); len(list) != 2 || list[0].Receipt.SHA256 != list[1].Receipt.SHA256 {
		t.Errorf("got %+v; want the one local backup, uploaded by the retry", list)
	}
	if log := r.Output.String() + hook.received(); strings.Contains(log, s3test.SecretAccessKey) || strings.Contains(log, r.identity.String()) {
		t.Errorf("a secret was logged:\n%s", log)
	}
}

func TestStoreInUseGetsItsFirstOffsiteBackupAtOnce(t *testing.T) {
	r := newBucketRelay(t, "MBX_BACKUP_SCHEDULE="+backupSchedule)
	r.serveHosts("MBX_BACKUP_URL=", "MBX_RELAY_RESTORE_IF_EMPTY=false")
	r.Stop()
	r.serve()
	testkit.WaitUntil(t, "a backup is uploaded", func() bool { return r.status().Offsite.Backups == 1 })
}

func TestDownloadBackup(t *testing.T) {
	full, fullHash := newToken(t)
	reader, readerHash := newToken(t)
	address := "127.0.0.1:" + quietPort(t)
	r := newBucketRelay(t, "MBX_ADMIN_LISTEN="+address, "MBX_ADMIN_TOKEN_SHA256="+fullHash, "MBX_ADMIN_READONLY_TOKEN_SHA256="+readerHash)
	r.serveHosts()
	m, key := r.backup()
	dir, name := t.TempDir(), filepath.Base(m.File)
	download := func(token, name, file string) commandResult {
		return r.run("admin", "backups", "download", name, filepath.Join(dir, file), "--url", "http://"+address, "--token-file", token)
	}
	download(reader, name, "a").want(t, 3, "read-only")
	for _, name := range []string{"../relay.db", filepath.Join(r.dir, "relay.db"), name + ".json", ""} {
		download(full, name, "a").want(t, 4, "has no backup")
	}
	download(full, name, "").want(t, 0, "SHA-256 checked")
	download(full, name, "").want(t, 3, "exists")
	download(full, m.Offsite, "off-site.age").want(t, 0, "")
	for _, file := range []string{name, "off-site.age"} {
		r.run("verify", filepath.Join(dir, file)).want(t, 0, "as the manifest says")
	}
	r.run("log", "--op", "backup-download", "--json").want(t, 0, "tcp:127.0.0.1")

	r.flipBit(key)
	download(full, m.Offsite, "a").want(t, 5, "its SHA-256 does not match its manifest")
	r.run("admin", "backups", "download", m.Offsite, dir+"/a").want(t, 5, "its SHA-256 does not match its manifest")
	if files, _ := os.ReadDir(dir); len(files) != 4 {
		t.Errorf("got %v; want two backups and their manifests", files)
	}
}

// The volume has enough space to restore a backup, but not to hold a downloaded copy as well.
func TestBucketOnATightVolume(t *testing.T) {
	r := newBucketRelay(t, largeQueues)
	r.dir = testkit.SmallVolume(t, 152) // about four times the store
	r.env = append(r.env, "MBX_RELAY_DIR="+r.dir)
	r.serveHosts()
	items := r.fill()
	r.backup()
	r.backup()
	r.run("status").want(t, 0, "2 backups") // the bucket keeps both, though the volume cannot
	if d := decode[drill.Receipt](t, r.run("drill", "--json")); !d.Passed || d.Source != drill.FromOffsiteTwin || d.Items != items {
		t.Errorf("got drill %+v; want the identical local backup restored", d)
	}
	r.Stop()
	r.run("restore", bucketURL).want(t, 0, "not enough disk space for the next backup")
	r.serve()
	if got := r.status().Totals.Items; got != items {
		t.Errorf("got %d items; want %d", got, items)
	}
}
