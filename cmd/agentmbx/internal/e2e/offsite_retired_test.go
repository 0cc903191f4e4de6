package e2e

//test:file bucket

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (r *bucketRelay) acknowledgeRecovery() {
	r.t.Helper()
	r.run("admin", "conditions", "acknowledge", "recovery-degraded", "--yes").want(r.t, 0, "")
}

// moveAndBootAgain moves r's store to another machine and lets r boot once more, which makes the
// other a copy. It returns the other, which is not running.
func (r *bucketRelay) moveAndBootAgain() *bucketRelay {
	r.serveHosts()
	r.backup()
	r.Stop()
	moved := r.staging()
	r.copyVolumeTo(moved)
	moved.backup()
	r.serve()
	r.awaitProblem(`in the folder "staging"`)
	r.Stop()
	return moved
}

func TestRecoveryAfterARetiredMachineBooted(t *testing.T) {
	for _, how := range []string{"automatic", "by hand", "PostgreSQL"} {
		t.Run(how, func(t *testing.T) {
			r := newBucketRelay(t)
			var env []string
			if how == "PostgreSQL" {
				_, url, err := postgrestest.Shared(t).OwnedDatabase(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				env = []string{"MBX_RELAY_DATABASE_URL=" + url}
			}
			r.moveAndBootAgain().revoke("alpha")

			again := r.staging(env...)
			if how == "by hand" {
				again.run("restore", bucketURL).want(t, 0, "")
			}
			again.serve()
			again.wantKeptOut(r.alpha)
			r.beta.enrol(t, again.url)
			again.run("status").want(t, 5, "revoked: alpha")
			again.awaitBackup()
			again.run("backup").want(t, 0, "")
			again.Kill()

			second := r.staging()
			second.serve()
			second.wantKeptOut(r.alpha)
			second.run("status").want(t, 5, "two relays wrote to the bucket")
			second.acknowledgeRecovery()
			second.awaitHealthy()
		})
	}
}

// The retired machine wrote last, so the other may have been a test copy.
func TestRecoveryReportsTheRevocationsThatItCannotMerge(t *testing.T) {
	r := newBucketRelay(t)
	moved := r.moveAndBootAgain()
	moved.revoke("alpha")
	_, theirs := moved.backup()
	r.serve()
	r.awaitProblem("may lack revocations from another relay")
	r.loseVolume()

	r.serve()
	r.awaitBackup()
	r.Stop()
	r.serve()
	r.run("status").want(t, 5, "revoked: alpha")
	r.alpha.enrol(t, r.url)

	var manifest struct{ Writer string }
	if err := json.Unmarshal(r.bucket.Get(theirs+".json"), &manifest); err != nil {
		t.Fatal(err)
	}
	r.abandonWriter(manifest.Writer)
	r.backup()
	r.wantObjects(theirs)
	r.acknowledgeRecovery()
	r.backup()
	if slices.Contains(r.bucket.Keys(), theirs) {
		t.Errorf("got %s after the acknowledgement; want it pruned", theirs)
	}
}

// abandonWriter makes listings show that a writer has been silent for years.
func (r *bucketRelay) abandonWriter(id string) {
	modified := regexp.MustCompile(`(writer-` + regexp.QuoteMeta(id) + `</Key>\s*<LastModified>)\d{4}`)
	r.bucket.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if !q.URL.Query().Has("list-type") {
			next.ServeHTTP(w, q)
			return
		}
		listing := httptest.NewRecorder()
		next.ServeHTTP(listing, q)
		_, _ = w.Write(modified.ReplaceAll(listing.Body.Bytes(), []byte("${1}2001"))) // the relay retries a failed listing
	})
}

func TestRecoveryWithoutARevocationRecord(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.backup()
	r.revoke("alpha")
	r.awaitRecord()
	r.loseVolume()
	r.deleteObjects("/access/")
	r.serve()
	r.run("status").want(t, 5, "no revocation record")
	r.acknowledgeRecovery()
	r.awaitHealthy()
}

func TestRecoveryFindsOnlyTheOtherRelaysBackups(t *testing.T) {
	r := newBucketRelay(t)
	r.moveAndBootAgain()
	r.loseVolume()
	r.deleteObjects("/access/")
	r.deleteObjects("-000001.db") // the retired machine's
	r.serve()
	r.run("status").want(t, 5, "two relays wrote to the bucket")
}

// deleteObjects deletes the objects whose keys contain part.
func (r *bucketRelay) deleteObjects(part string) {
	for _, key := range r.bucket.Keys() {
		if strings.Contains(key, part) {
			r.bucket.Delete(key)
		}
	}
}

// The merge keeps a revoked host's rotations without their signed records.
func TestBackupAfterMergingARevokedHostsRotation(t *testing.T) {
	r := newBucketRelay(t)
	moved := r.moveAndBootAgain()
	moved.serve()
	next := newClient("alpha")
	rotation := wire.MakeRotation(r.alpha.Key, next.Key, "alpha", next.Enc.Public(), time.Now())
	if code, err := next.call(moved.url, "POST", "/v2/relay/rotate", map[string]json.RawMessage{"rotation": rotation}, nil); err != nil || code != http.StatusOK {
		t.Fatalf("rotate: got %d, %v; want 200", code, err)
	}
	moved.revoke("alpha")
	moved.Stop()

	again := r.staging()
	again.serve()
	again.wantKeptOut(next)
	again.awaitBackup()
	again.run("backup").want(t, 0, "")
}

func TestSnapshotFromBeforeAMoveReportsWhatItPassesOver(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.Stop()
	snapshot := r.staging()
	r.copyVolumeTo(snapshot)
	r.moveAndBootAgain().revoke("alpha")

	snapshot.serve()
	snapshot.awaitProblem("may lack revocations from another relay")
	snapshot.revoke("alpha")
	snapshot.awaitBackup()
	snapshot.run("backup", "--take-over").want(t, 0, "")
	snapshot.run("status").want(t, 0, "")
}
