package e2e

import (
	"database/sql"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// shortenWaitingMail makes the mail of a stopped relay close to its expiry. It was accepted an hour ago.
func (r *bucketRelay) shortenWaitingMail() {
	db := testkit.Must(sql.Open("sqlite", filepath.Join(r.dir, "relay.db")))
	defer db.Close()
	now := time.Now()
	testkit.Must(db.Exec(fmt.Sprintf("UPDATE items SET accepted_at = %d, expires_at = %d; UPDATE seqs SET oldest = %[1]d WHERE oldest > 0; UPDATE meta SET v = 1 WHERE k = 'expiry_from'",
		now.Add(-time.Hour).UnixMilli(), now.Add(15*time.Minute).UnixMilli())))
}

func (r *bucketRelay) listConditionIDs() (ids []string) {
	for _, c := range r.status().Conditions {
		ids = append(ids, c.ID)
	}
	return ids
}

// The copy has no bucket, and is refreshed from a file.
func TestStagingCopyIgnoresProductionsMail(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.push()
	r.Stop()
	r.shortenWaitingMail()
	r.serve()
	testkit.Equal(t, "production has the notice", slices.Contains(r.listConditionIDs(), "mail-expiring"), true)

	c := r.staging("MBX_BACKUP_READ_ONLY=true", "MBX_RELAY_STAGING=true", "MBX_BACKUP_URL=", "MBX_RELAY_RESTORE_IF_EMPTY=false")
	for round := range 2 {
		r.run("admin", "quotas", "set", "beta", "--items", "1", "--reason", "a test", "--yes").want(t, 0, "")
		file := filepath.Join(t.TempDir(), "copy.db.age")
		r.run("backup", file).want(t, 0, "")
		c.run("restore", file, "--force").want(t, 0, "")
		c.serve()
		testkit.Equal(t, fmt.Sprint("the conditions in round ", round), fmt.Sprint(c.listConditionIDs()), "[]")
		testkit.Equal(t, "the inherited mail is listed", c.status().NextExpiry.IsZero(), false)
		c.awaitBackup()
		c.Stop()
		// The next refresh brings a condition that is newer than the copy.
		r.run("admin", "quotas", "set", "alpha", "--items", "1", "--reason", "a test", "--yes").want(t, 0, "")
		testkit.Must(r.beta.push(r.url, r.key, r.beta.item(r.alpha)))
	}
}
