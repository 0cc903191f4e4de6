package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestKeepEncryptedCopies(t *testing.T) {
	r := newFetchRelay(t)
	dir, wrongIdentity := t.TempDir(), filepath.Join(t.TempDir(), "backup.key")
	writeFile(t, wrongIdentity, newIdentity(t).String())
	previous := decode[backup.Manifest](t, r.remote("backup", dir, "--json"))
	for _, run := range []func(...string) commandResult{r.run, r.remote} {
		run("backup", dir, "--keep", "1", "--dry-run").want(t, 0, "then remove "+previous.File)
		run("backup", dir, "--keep", "1", "--identity", wrongIdentity).want(t, 5, "the copy was kept")
		latest := decode[backup.Manifest](t, run("backup", dir, "--keep", "1", "--json"))
		testkit.Equal(t, "the previous copy stayed until now", slices.Contains(latest.Pruned, previous.File), true)
		files, err := os.ReadDir(dir)
		testkit.NoError(t, err)
		testkit.Equal(t, "copies and manifests", len(files), 2)
		r.run("verify", latest.File).want(t, 0, "as the manifest says")
		previous = latest
	}
}
