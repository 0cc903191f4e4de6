package e2e

import (
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/relaycmd"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const bucketURL = "s3://" + s3test.Bucket + "/relay"

// bucketRelay is a relay with a bucket, configured by environment variables alone.
type bucketRelay struct {
	*process
	t           *testing.T
	bucket      *s3test.Server
	dir         string
	env         []string
	key         wire.PublicKey
	identity    *age.X25519Identity
	alpha, beta *bareHost
}

// newBucketRelay prepares the variables and the bucket, but does not start the relay.
func newBucketRelay(t *testing.T, env ...string) *bucketRelay {
	t.Parallel()
	testkit.Program(t) // if the test is skipped, start no server
	key, err := wire.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	r := &bucketRelay{t: t, bucket: s3test.Start(t), dir: filepath.Join(t.TempDir(), "volume"), key: key.Public(),
		identity: newIdentity(t), alpha: newClient("alpha"), beta: newClient("beta")}
	r.env = slices.Concat(r.bucket.Env(), []string{
		"MBX_RELAY_DIR=" + r.dir, "MBX_RELAY_PORT=" + quietPort(t), "MBX_RELAY_KEY=" + key.Seed(),
		"MBX_BACKUP_URL=" + bucketURL, "MBX_RELAY_RESTORE_IF_EMPTY=true", "MBX_BACKUP_SCHEDULE=off", "MBX_DRILL_SCHEDULE=off",
		"MBX_BACKUP_AGE_RECIPIENT=" + r.identity.Recipient().String(), "MBX_BACKUP_AGE_IDENTITY=" + r.identity.String(), "MBX_BACKUP_COMPRESS=true",
	}, env)
	return r
}

func newIdentity(t testing.TB) *age.X25519Identity {
	id := testkit.AgeIdentity()
	return id
}

// launch starts the relay and waits until it serves or reports that it is waiting.
func (r *bucketRelay) launch(env ...string) {
	r.t.Helper()
	cmd := program(r.t, "relay", "serve")
	cmd.Env = slices.Concat(cmd.Env, r.env, env)
	r.process, _ = spawn(r.t, cmd, servesOrHolds)
}

// mergeTimedOut matches the log of a start that gave up on a slow bucket. The relay then refuses
// hosts until it has merged the revocations in the background.
var mergeTimedOut = regexp.MustCompile(`hosts are refused until it can.*timed out`)

func (r *bucketRelay) serve(env ...string) {
	r.t.Helper()
	r.launch(env...)
	r.awaitServing()
	if mergeTimedOut.MatchString(r.Output.String()) {
		testkit.WaitUntil(r.t, "the bucket's revocations are merged", func() bool {
			return !strings.Contains(strings.Join(r.status().Problems, "\n"), "hosts are refused until")
		})
	}
}

// serveHosts starts the relay and enrols alpha and beta.
func (r *bucketRelay) serveHosts(env ...string) {
	r.t.Helper()
	r.serve(env...)
	r.alpha.enrol(r.t, r.url)
	r.beta.enrol(r.t, r.url)
}

// loseVolume kills the relay and deletes its folder.
func (r *bucketRelay) loseVolume() {
	r.t.Helper()
	r.Kill()
	if err := os.RemoveAll(r.dir); err != nil {
		r.t.Fatal(err)
	}
}

func (r *bucketRelay) run(args ...string) commandResult {
	r.t.Helper()
	return r.runWith(nil, args...)
}

func (r *bucketRelay) runWith(env []string, args ...string) commandResult {
	r.t.Helper()
	got := runProgram(r.t, slices.Concat(r.env, env), append([]string{"relay"}, args...)...)
	if all := got.out + got.errw; strings.Contains(all, s3test.SecretAccessKey) || strings.Contains(all, r.identity.String()) {
		r.t.Errorf("%q printed a secret:\n%s", args, all)
	}
	return got
}

func (r *bucketRelay) status() *admin.Status {
	r.t.Helper()
	return decode[relaycmd.StatusOutput](r.t, r.run("status", "--json")).Relay
}

// push sends beta one item.
func (r *bucketRelay) push() {
	r.t.Helper()
	if got, err := r.alpha.push(r.url, r.key, r.alpha.item(r.beta)); err != nil || got[0].Status != "accepted" {
		r.t.Fatalf("push: got %+v, %v", got, err)
	}
}

// backup takes a backup and returns its manifest and its key in the bucket.
func (r *bucketRelay) backup() (m backup.Manifest, key string) {
	r.t.Helper()
	m = decode[backup.Manifest](r.t, r.run("backup", "--json"))
	return m, strings.TrimPrefix(m.Offsite, "s3://"+s3test.Bucket+"/")
}

// awaitBackup waits for the backup that the relay schedules after a restore or a failed upload.
func (r *bucketRelay) awaitBackup() {
	r.t.Helper()
	testkit.WaitUntil(r.t, "the backup has finished", func() bool {
		j := r.status().Job(admin.JobBackup)
		return j.Wanted == "" && j.Running == nil
	})
}

func (r *bucketRelay) revoke(name string) {
	r.t.Helper()
	r.run("admin", "enrolments", "revoke", name, "--reason", "stolen", "--yes").want(r.t, 0, "")
}

func (r *bucketRelay) awaitRecord() {
	r.t.Helper()
	testkit.WaitUntil(r.t, "revocations are in the bucket", func() bool {
		o := r.status().Offsite
		return o.Lag == 0 && !o.RevocationsAt.IsZero() && o.Error == ""
	})
}

func (r *bucketRelay) wantKeptOut(c *bareHost) {
	r.t.Helper()
	if status, err := c.tryEnrol(r.url, nil); err != nil || status.enrol != http.StatusForbidden {
		r.t.Errorf("%s enrols: got %+v, %v; want 403", c.Name, status, err)
	}
}

func (r *bucketRelay) wantNoStore() {
	r.t.Helper()
	if info, err := os.Stat(filepath.Join(r.dir, "relay.db")); err == nil && info.Size() > 0 {
		r.t.Fatal("a store was created")
	}
}

func (r *bucketRelay) flipBit(key string) {
	data := r.bucket.Get(key)
	data[len(data)/2] ^= 1
	r.bucket.Put(key, data)
}

// reject is a bucket fault that the S3 client does not retry, which keeps tests quick.
func reject(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
	s3test.Fail(w, http.StatusForbidden, "AccessDenied")
}
