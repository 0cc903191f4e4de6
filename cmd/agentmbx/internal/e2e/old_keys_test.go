package e2e

//test:file bucket

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

// replaceRelayKey rekeys the stopped relay's store.
func (r *bucketRelay) replaceRelayKey() {
	r.t.Helper()
	key := newRelayKey(r.t)
	r.env = append(r.env, "MBX_RELAY_KEY="+key.Seed())
	r.run("rekey", "--confirm", r.key.Fingerprint(), "--reason", "test").want(r.t, 0, "")
	r.key = key.Public()
}

// replaceAgeKey gives the stopped relay a new recipient. It keeps the old identity for reading.
func (r *bucketRelay) replaceAgeKey() {
	old := r.identity
	r.identity = newIdentity(r.t)
	r.env = append(r.env, "MBX_BACKUP_AGE_RECIPIENT="+r.identity.Recipient().String(), "MBX_BACKUP_AGE_IDENTITY="+r.identity.String()+"\n"+old.String())
}

func (r *bucketRelay) listBackups() []backup.Entry {
	r.t.Helper()
	return decode[[]backup.Entry](r.t, r.run("backups", "--json"))
}

func (r *bucketRelay) pruneOldKeys(flags ...string) commandResult {
	r.t.Helper()
	return r.run(append([]string{"backups", "prune", "--old-keys"}, flags...)...)
}

func (r *bucketRelay) backUpAndDrill() backup.Manifest {
	r.t.Helper()
	r.awaitBackup()
	m, _ := r.backup()
	r.run("drill").want(r.t, 0, "drill passed")
	return m
}

// storedVersions returns the keys of all versions and delete markers that contain text.
func (r *bucketRelay) storedVersions(text string) (keys []string) {
	r.t.Helper()
	for o := range r.bucket.S3.ListObjectsIter(r.t.Context(), s3test.Bucket, minio.ListObjectsOptions{Recursive: true, WithVersions: true}) {
		if o.Err != nil {
			r.t.Fatal(o.Err)
		}
		if strings.Contains(o.Key, text) {
			keys = append(keys, o.Key)
		}
	}
	return keys
}

func TestBackupsFromBeforeRekeysAreTheRelaysOwn(t *testing.T) {
	r := newBucketRelay(t, "MBX_BACKUP_KEEP=2")
	r.serveHosts()
	r.backup()
	first, _ := r.backup()
	r.Stop()
	r.replaceRelayKey()
	r.run("admin", "backups", "download", "latest", t.TempDir()).want(t, cmdutil.CodeNotFound, "no verified backup under its current key")
	r.serve()
	r.awaitBackup()
	second, _ := r.backup()
	r.Stop()
	r.replaceRelayKey()
	r.serve()
	r.awaitBackup()
	current, _ := r.backup()
	wantOrder := func(when string, former int) {
		t.Helper()
		var keys []string
		for _, e := range r.listBackups() {
			if !e.Ours || !e.Verified || e.FormerKey != (e.Receipt.Fingerprint != current.Fingerprint) {
				t.Errorf("%s: got %+v; want a verified backup of this relay", when, e)
			}
			keys = append(keys, e.Receipt.Fingerprint)
			if e.FormerKey {
				former--
			}
		}
		if want := []string{current.Fingerprint, second.Fingerprint, first.Fingerprint}; !slices.Equal(slices.Compact(slices.Clone(keys)), want) || former != 0 {
			t.Errorf("%s: got the keys %q, and %d copies too few; want %q", when, keys, former, want)
		}
	}
	use := func(name string) {
		t.Helper()
		r.run("verify", name).want(t, 0, "before a rekey")
		r.run("drill", name).want(t, 0, "drill passed")
		r.run("admin", "backups", "verify", name).want(t, 0, "before a rekey")
		r.run("admin", "backups", "download", name, t.TempDir()).want(t, 0, "SHA-256 checked")
	}
	r.run("backups", "prune").want(t, 0, "from before a rekey")
	r.run("backups", "prune", filepath.Base(first.File), "--yes").want(t, cmdutil.CodeRefused, "before a rekey")
	wantOrder("running", 8)
	use(filepath.Base(first.File))
	r.Stop()
	wantOrder("stopped", 8)
	use(first.Offsite)

	r.serve()
	r.loseVolume()
	wantOrder("without a store", 4)
	r.serve()
	r.awaitBackup()
	wantOrder("recovered", 4)
	use(filepath.Base(first.Offsite))
	r.run("restore", filepath.Base(first.Offsite), "--restart", "--yes").want(t, 0, "predates a rekey")
	r.awaitBackup()
	wantOrder("restored", 4)
}

// After the old keys' backups are gone, a lost volume recovers with its revocations and waiting mail.
func TestLostVolumeAfterPruningOldKeys(t *testing.T) {
	for _, c := range []struct{ relayKey, ageKey, keepsIdentity bool }{{true, true, true}, {true, true, false}, {false, true, true}, {false, true, false}, {true, false, true}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			r := newBucketRelay(t)
			if err := r.bucket.S3.EnableVersioning(t.Context(), s3test.Bucket); err != nil {
				t.Fatal(err)
			}
			r.serveHosts()
			gamma, delta, firstKey := newClient("gamma"), newClient("delta"), r.key
			gamma.enrol(t, r.url)
			delta.enrol(t, r.url)
			r.push()
			_, hidden := r.backup()
			old := r.backUpAndDrill()
			r.bucket.Delete(hidden)
			r.bucket.Delete(hidden + ".json")
			r.revoke("gamma")
			r.push()
			r.Stop()
			if c.ageKey {
				r.replaceAgeKey()
			}
			if c.relayKey {
				r.replaceRelayKey()
			}
			r.serve()
			r.awaitBackup()
			r.backup()
			r.pruneOldKeys("--yes").want(t, cmdutil.CodeRefused, "has passed a drill, so nothing was deleted")
			r.run("drill").want(t, 0, "")
			r.pruneOldKeys("--dry-run").want(t, 0, "4 would be removed, 0 kept")
			r.pruneOldKeys("--yes", "--reason", "stolen laptop").want(t, 0, "4 removed, 0 kept")
			r.pruneOldKeys("--yes").want(t, 0, "there are no backups under old keys")
			r.run("log", "--op", "backup-prune", "--json").want(t, 0, "stolen laptop")
			left := slices.Concat(r.storedVersions(hidden), r.storedVersions(strings.TrimPrefix(old.Offsite, "s3://"+s3test.Bucket+"/")))
			if _, err := os.Stat(old.File); err == nil || len(left) > 0 {
				t.Errorf("got %v for the old file, and the versions %q; want neither", err, left)
			}
			if len(r.storedVersions(firstKey.Fingerprint()+"/access/")) == 0 {
				t.Error("the revocation records were deleted")
			}

			r.revoke("delta")
			r.push()
			r.Stop() // uploads what is pending
			r.loseVolume()
			if !c.keepsIdentity {
				r.env = append(r.env, "MBX_BACKUP_AGE_IDENTITY="+r.identity.String())
			}
			r.serve("MBX_RELAY_REKEY_FROM=" + map[bool]string{true: firstKey.Fingerprint()}[c.relayKey])
			r.wantKeptOut(gamma)
			r.wantKeptOut(delta)
			wantPull(t, r.beta, r.process, 3)
			r.awaitBackup()
			if problems := r.status().Problems; len(problems) > 0 {
				t.Errorf("got the problems %q; want none", problems)
			}
		})
	}
}

func TestPruningOldKeysReportsWhatItCannotDelete(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	old, _ := r.backup()
	oldRecipient := "MBX_BACKUP_AGE_RECIPIENT=" + r.identity.Recipient().String()
	r.run("drill").want(t, 0, "")
	r.Stop()
	r.replaceAgeKey()
	identity := filepath.Join(t.TempDir(), "identity")
	writeFile(t, identity, r.identity.String())
	r.env = append(r.env, "MBX_BACKUP_AGE_IDENTITY=")
	r.serve()
	r.awaitBackup()
	r.run("drill").want(t, 0, "only the hash")
	r.pruneOldKeys("--yes").want(t, cmdutil.CodeRefused, "drill --identity FILE")
	r.run("drill", "--identity", identity).want(t, 0, "drill passed")
	r.pruneOldKeys().want(t, cmdutil.CodeUsage, "--yes")
	r.Stop()

	for setting, want := range map[string]string{oldRecipient: "other age recipients", "MBX_BACKUP_READ_ONLY=true": "MBX_BACKUP_READ_ONLY is set"} {
		r.runWith([]string{setting}, "backups", "prune", "--old-keys", "--yes").want(t, cmdutil.CodeRefused, want)
	}
	r.runWith([]string{"MBX_BACKUP_URL=", "MBX_RELAY_RESTORE_IF_EMPTY="}, "backups", "prune", "--old-keys", "--yes").want(t, cmdutil.CodeRefused, "has used a bucket")
	r.runWith([]string{"MBX_RELAY_RESTORE_FROM=" + old.File}, "backups", "prune", "--old-keys", "--dry-run").want(t, 0, "MBX_RELAY_RESTORE_FROM names it")
	r.bucket.SetFault(reject)
	if got := r.pruneOldKeys("--yes"); got.code == 0 || !strings.Contains(got.errw, "nothing was deleted") {
		t.Errorf("without the bucket: got %+v; want a failure", got)
	}
	r.bucket.SetFault(nil)
	r.runWith([]string{"MBX_BACKUP_APPEND_ONLY=true"}, "backups", "prune", "--old-keys", "--yes").want(t, cmdutil.CodeRefused, "1 removed, 1 kept")

	r.bucket.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if q.Method == http.MethodDelete && strings.HasSuffix(q.URL.Path, ".json") { // as if it was interrupted
			next = http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) { reject(w, q, nil) })
		}
		next.ServeHTTP(w, q)
	})
	r.pruneOldKeys("--yes").want(t, cmdutil.CodeRefused, "0 removed, 1 kept")
	r.bucket.SetFault(nil)
	r.pruneOldKeys("--yes").want(t, 0, "1 removed, 0 kept")
}

// A copy of a store that has been given a new key must not delete the backups of the running original.
func TestPruningOldKeysSparesAKeyThatIsStillUsed(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.backup()
	r.Stop()
	original := filepath.Join(t.TempDir(), "original")
	if err := os.CopyFS(original, os.DirFS(r.dir)); err != nil {
		t.Fatal(err)
	}
	originalEnv := append(slices.Clone(r.env), "MBX_RELAY_DIR="+original)
	r.replaceRelayKey()
	runProgram(t, originalEnv, "relay", "backup").want(t, 0, "")
	r.serve()
	r.backUpAndDrill()
	r.pruneOldKeys("--yes").want(t, cmdutil.CodeRefused, "0 removed, 3 kept")
}
