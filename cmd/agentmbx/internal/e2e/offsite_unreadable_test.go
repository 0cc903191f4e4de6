package e2e

//test:file bucket

import (
	"net/http"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
)

// archive makes objects unreadable, as a lifecycle rule does.
func (r *bucketRelay) archive(keys ...string) {
	r.bucket.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if q.Method == http.MethodGet && slices.Contains(keys, strings.TrimPrefix(q.URL.Path, "/"+s3test.Bucket+"/")) {
			s3test.Fail(w, http.StatusForbidden, "InvalidObjectState")
			return
		}
		next.ServeHTTP(w, q)
	})
}

func TestOffsiteWithArchivedObjects(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	_, first := r.backup()
	r.revoke("alpha")
	r.awaitRecord()
	r.Kill()
	r.bucket.Put("relay/0000-0000-0000-0000/"+path.Base(first)+".json", []byte("{}")) // another relay's
	old := r.bucket.Keys()
	r.archive(old...)

	r.serve()
	r.WaitForText(first+".json", 1)
	_, newest := r.backup()
	r.revoke("beta")
	r.awaitRecord()
	r.run("drill").want(t, 0, "")
	r.awaitHealthy()
	r.loseVolume()
	if got := r.run("backups"); got.code != 0 || !strings.Contains(got.out, "InvalidObjectState") {
		t.Errorf("backups: got %+v; want a list with the unreadable backup", got)
	}

	records := slices.DeleteFunc(r.bucket.Keys(), func(key string) bool { return !strings.Contains(key, "/access/") })
	for _, needed := range []string{newest, newest + ".json", slices.Max(records)} {
		r.archive(needed)
		if got := r.run("restore", bucketURL); got.code == 0 || !strings.Contains(got.errw, needed) {
			t.Errorf("restore: got %+v; want a refusal that names %s", got, needed)
		}
		r.wantNoStore()
	}
	r.archive(old...)
	r.serve()
	r.wantKeptOut(r.alpha)
	r.wantKeptOut(r.beta)
	r.awaitBackup()
	r.run("backup").want(t, 0, "")
	r.awaitHealthy()
}

// Without its marker, a relay that replaced this one cannot be told from a rehearsal.
func TestOldStoreReturnsAfterItsSuccessorLostItsMarker(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.backup()
	r.Stop()
	before, successor := r.bucket.Keys(), r.staging()
	r.copyVolumeTo(successor)
	successor.revoke("alpha")
	keys := r.bucket.Keys()
	marker := keys[slices.IndexFunc(keys, func(key string) bool { return strings.Contains(key, "/writer-") && !slices.Contains(before, key) })]

	r.archive(marker)
	r.serve()
	r.awaitProblem("hosts are refused")
	r.bucket.Delete(marker)
	r.awaitRecord()
	r.backup()
	r.run("status").want(t, 5, "may lack revocations")
	r.Stop()

	r.run("restore", bucketURL).want(t, 0, "")
	r.serve()
	r.wantKeptOut(r.alpha)
	r.awaitBackup()
	r.run("backup", "--take-over").want(t, 0, "")
	r.run("status").want(t, 0, "")
}

func TestOldStoreReturnsAfterItsSuccessorRevokedAHost(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.backup()
	r.Stop()
	successor := r.staging()
	r.copyVolumeTo(successor)
	successor.revoke("alpha")

	r.serve()
	r.awaitProblem("may lack revocations from another relay")
	r.revoke("alpha")
	r.run("backup", "--take-over").want(t, 0, "")
	r.run("status").want(t, 0, "")
	r.wantKeptOut(r.alpha)
}
