package e2e

//test:file bucket

import (
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The bucket's name in docs/operate/offsite.md.
const publishedBucket = "my-bucket"

// usePublishedPolicy gives the relay credentials with the nth policy in the manual.
func (r *bucketRelay) usePublishedPolicy(n int) {
	manual, err := os.ReadFile("../../../../docs/operate/offsite.md")
	testkit.NoError(r.t, err)
	policy := regexp.MustCompile("(?s)```json\n(.*?)```").FindAllSubmatch(manual, -1)[n][1]
	role, err := credentials.NewSTSAssumeRole(r.bucket.URL, credentials.STSAssumeRoleOptions{
		AccessKey: s3test.AccessKeyID, SecretKey: s3test.SecretAccessKey, Location: s3test.Region, Policy: string(policy)})
	testkit.NoError(r.t, err)
	v, err := role.GetWithContext(nil)
	testkit.NoError(r.t, err)
	r.env = append(r.env, "MBX_BACKUP_URL=s3://"+publishedBucket+"/relay",
		"AWS_ACCESS_KEY_ID="+v.AccessKeyID, "AWS_SECRET_ACCESS_KEY="+v.SecretAccessKey, "AWS_SESSION_TOKEN="+v.SessionToken)
}

func TestPublishedBucketPolicies(t *testing.T) {
	if os.Getenv("MBX_TEST_MINIO") == "" {
		t.Skip("only MinIO enforces policies: run make test-minio")
	}
	t.Parallel()
	for _, c := range []struct {
		name              string
		policy            int
		versioned, locked bool
		stored            int // of two backups
	}{
		{"minimal", 0, false, false, 1},
		{"complete with versions", 1, true, false, 1},
		{"complete with Object Lock", 1, true, true, 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newBucketRelay(t, "MBX_BACKUP_KEEP=1")
			s3, ctx := r.bucket.S3, t.Context()
			testkit.NoError(r.t, s3.MakeBucket(ctx, publishedBucket, minio.MakeBucketOptions{Region: s3test.Region, ObjectLocking: c.locked}))
			if c.locked {
				testkit.NoError(r.t, s3.SetObjectLockConfig(ctx, publishedBucket, new(minio.Compliance), new(uint(1)), new(minio.Days)))
			} else if c.versioned {
				testkit.NoError(r.t, s3.EnableVersioning(ctx, publishedBucket))
			}
			r.usePublishedPolicy(c.policy)
			r.run("config", "check", "--probe").want(t, 0, "bucket: ok")
			if got := r.runWith([]string{"MBX_BACKUP_URL=s3://" + publishedBucket + "/other"}, "config", "check", "--probe"); got.code == 0 {
				t.Error("the policy allows another prefix")
			}
			r.serveHosts()
			r.push()
			r.backup()
			r.Stop()
			fillStore(t, r.dir, r.key, 18)
			r.serve()
			if m, _ := r.backup(); m.Bytes <= 16<<20 {
				t.Fatalf("got %d bytes; want a multipart upload", m.Bytes)
			}
			stored := 0
			for o := range s3.ListObjectsIter(ctx, publishedBucket, minio.ListObjectsOptions{Recursive: true, WithVersions: true}) {
				testkit.NoError(r.t, o.Err)
				if strings.HasSuffix(o.Key, ".db.age") && !o.IsDeleteMarker {
					stored++
				}
			}
			r.run("drill").want(t, 0, "drill passed")
			r.revoke("alpha")
			r.awaitRecord()
			if got := r.run("status"); got.code != 0 || stored != c.stored || strings.Contains(got.out, "old versions remain") != (stored > 1) {
				t.Errorf("got %d stored backups; want %d, and a healthy status that reports old versions:\n%s", stored, c.stored, got.out)
			}
			r.loseVolume()
			r.serve()
			wantPull(t, r.beta, r.process, 1)
			r.wantKeptOut(r.alpha)
		})
	}
}

func TestAppendOnlyBucket(t *testing.T) {
	onBothBackends(t, func(t *testing.T, r *bucketRelay, lose func()) {
		r.env = append(r.env, "MBX_BACKUP_APPEND_ONLY=true", "MBX_BACKUP_KEEP=1")
		var written sync.Map
		r.bucket.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
			if q.Method == http.MethodDelete {
				t.Errorf("the relay deletes %s", q.URL)
			}
			if _, again := written.Swap(q.Method+q.URL.Path, true); again && q.Method == http.MethodPut {
				reject(w, q, next)
				return
			}
			next.ServeHTTP(w, q)
		})
		r.run("config", "check", "--probe").want(t, 0, "bucket: ok")
		r.serveHosts()
		r.push()
		r.backup()
		if strings.HasSuffix(t.Name(), "postgres") {
			replica := r.staging()
			replica.serve()
			replica.backup()
			replica.Stop()
		}
		r.backup()
		r.run("backups", "prune").want(t, 0, "never pruned")
		r.run("drill").want(t, 0, "drill passed")
		r.run("status").want(t, 0, "append-only")
		r.Stop()
		key, err := wire.GenerateKey()
		testkit.NoError(r.t, err)
		r.env = append(r.env, "MBX_RELAY_KEY="+key.Seed())
		r.run("rekey", "--confirm", r.key.Fingerprint()).want(t, 0, "")
		r.revoke("alpha")
		lose()
		r.serve()
		wantPull(t, r.beta, r.process, 1)
		r.wantKeptOut(r.alpha)
	})
}
