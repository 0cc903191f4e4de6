package backup

import (
	"fmt"
	"testing"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// padded returns a store whose verification needs more than SQLite's cache for sorting.
func padded(t *testing.T, rows int) *sqlite.Store {
	dir := t.TempDir()
	if err := backuptest.FilledStore(t, dir).Close(); err != nil {
		t.Fatal(err)
	}
	backuptest.ExecSQL(t, dir+"/"+sqlite.FileName, fmt.Sprintf(`WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < %d)
		INSERT INTO dedup (sender_pubkey, item_id, target_pubkey, wire_hash, seq, accepted_at)
		SELECT randomblob(32), printf('%%026d', i), zeroblob(32), zeroblob(32), i, 1 FROM n`, rows))
	return backuptest.OpenFixedStore(t, dir)
}
