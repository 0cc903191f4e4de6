package e2e

//test:file bucket

import (
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/evidence"
)

// The backup predates MBX_EVIDENCE=on, so the setting must come from the revocation record in
// the bucket.
func TestLostVolumeKeepsEvidenceSetting(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.backup()
	r.Kill()
	r.serve("MBX_EVIDENCE=on")
	r.awaitRecord()
	wantPending := func(after string, want int64) {
		t.Helper()
		counts := decode[admin.Overview](t, r.run("admin", "overview", "--json")).Evidence
		if counts == nil || counts.ByState[evidence.Pending] != want {
			t.Fatalf("after %s: got %+v; want %d pending events", after, counts, want)
		}
	}

	r.loseVolume()
	r.run("restore", bucketURL).want(t, 0, "")
	wantPending("the restore", 1)
	r.revoke("beta")
	wantPending("the revocation", 2)

	r.loseVolume()
	r.serve() // restores because the store is empty, then turns evidence off
	r.revoke("alpha")
	wantPending("the restore at the start", 1)
}
