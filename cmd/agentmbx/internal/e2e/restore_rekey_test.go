package e2e

import (
	"encoding/json"
	"path/filepath"
	"testing"

	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
)

// A backup taken two rekeys ago can be verified and restored, by the command or at
// start-up, and the restore can be undone.
func TestRestoreAcrossRekeys(t *testing.T) {
	t.Parallel()
	dir, first := keyedStore(t)
	file, key := filepath.Join(t.TempDir(), "backup.db"), first.Fingerprint()
	relay := func(wantText string, result any, args ...string) {
		t.Helper()
		r := runProgram(t, nil, append(append([]string{"relay"}, args...), "--store-dir", dir, "--json")...)
		r.want(t, 0, wantText)
		if err := json.Unmarshal([]byte(r.out), result); err != nil {
			t.Fatal(err)
		}
	}
	relay(key, new(any), "backup", file)
	for range 2 {
		var did storage.RekeyResult
		relay(key, &did, "rekey", "--confirm", key)
		key = did.To
	}
	var restored restore.Receipt
	relay("before a rekey", new(any), "verify", file)
	relay("predates a rekey", new(any), "restore", file, "--dry-run")
	relay("predates a rekey", &restored, "restore", file)
	relay(restored.From, new(any), "restore", restored.Rollback)
	p := serve(t, dir, "MBX_RELAY_RESTORE_FROM="+file)
	if got := relayKey(t, p.url).Fingerprint(); got != key {
		t.Errorf("got the key %s; want the current one, %s", got, key)
	}
}
