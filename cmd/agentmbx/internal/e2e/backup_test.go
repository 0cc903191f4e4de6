package e2e

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// With the relay stopped, `relay backup` does not see a recipient that was set only in the
// service's environment. It must refuse rather than write an unencrypted backup. A
// recipient in the store's configuration file works for both.
func TestBackupBesideAnEncryptingRelay(t *testing.T) {
	t.Parallel()
	id := testkit.AgeIdentity()
	dir, elsewhere := t.TempDir(), filepath.Join(t.TempDir(), "backups")
	take := func(code int, wantText string, more ...string) {
		t.Helper()
		runProgram(t, nil, append([]string{"relay", "backup", "--store-dir", dir}, more...)...).want(t, code, wantText)
	}
	p := serve(t, dir, "MBX_BACKUP_AGE_RECIPIENT="+id.Recipient().String())
	take(0, "encrypted     yes") // taken by the running relay
	p.Stop()
	take(3, filepath.Join(dir, "agentmbx.yaml"))
	take(3, "--plain", filepath.Join(t.TempDir(), "mine.db"))
	take(0, filepath.Join(dir, "backups"), "--plain")
	settings := "backup:\n  age_recipient: " + id.Recipient().String() + "\n  dir: " + elsewhere + "\n"
	if err := os.WriteFile(filepath.Join(dir, "agentmbx.yaml"), []byte(settings), 0o600); err != nil {
		t.Fatal(err)
	}
	take(0, "encrypted     yes")
	take(0, elsewhere)
}
