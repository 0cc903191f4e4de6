package e2e

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// The relay comes back, and keeps a revocation that only the bucket has.
//
//test:bucket
func TestRestoreWithRestartWhenTheBucketHangsAfterThePlan(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	m, _ := r.backup()
	r.revoke("alpha")
	r.awaitRecord()
	r.Stop()
	eraseTables(t, filepath.Join(r.dir, "relay.db"), "enrolments", "enrolments_name", "enrolments_account", "enrolments_fp",
		"enrolments_list", "enrolments_client", "enrolments_by_account", "enrolments_purging", "ops")
	r.serve()
	restored, err := restoreAfter(t, r.dir, admin.RestoreAction{File: m.File, Force: true}, func() {
		r.bucket.SetFault(func(_ http.ResponseWriter, q *http.Request, _ http.Handler) {
			select {
			case <-q.Context().Done():
			case <-t.Context().Done():
			}
		})
	})
	testkit.NoError(t, err)
	testkit.Contains(t, "the warnings", strings.Join(restored.Warnings, "\n"), "as they were when the backup was checked")
	testkit.Equal(t, "the merged revocations", restored.Carried.Revocations, 1)
	r.wantKeptOut(r.alpha)
	r.Kill()
}

//test:bucket
func TestRestoreWithRestartOfAListedBackupFromBeforeARekey(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	m, _ := r.backup()
	r.Stop()
	r.serve(r.setNewKey())
	restored, err := restoreAfter(t, r.dir, admin.RestoreAction{Name: filepath.Base(m.File)}, func() {})
	testkit.NoError(t, err)
	testkit.Equal(t, "the source", restored.Source, m.File)
}
