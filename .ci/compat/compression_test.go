package compat

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// This follows the manual's steps for turning compression on, and for a rollback.
func TestRollbackAfterCompressedBackups(t *testing.T) {
	t.Parallel()
	old := newSandbox(t, release).with("MBX_BACKUP_AGE_IDENTITY=" + testkit.AgeIdentity().String())
	old.startRelay().stop()
	before := textAt(old.json("relay backup"), "file")

	plain := old.using(current)
	compressing := plain.with("MBX_BACKUP_COMPRESS=true")
	compressed := textAt(compressing.json("relay backup"), "file")
	compressing.run("relay drill", before)
	plain.run("relay restore --yes", compressed)
	if code, _ := old.try("relay verify " + compressed); code == 0 {
		t.Fatal("the release reads a compressed backup, so the manual's steps are no longer needed")
	}

	last := textAt(plain.json("relay backup"), "file")
	old.run("relay drill", last)
	old.run("relay restore --yes latest")
	// The release has marked the compressed backup as damaged, which a verification undoes.
	plain.run("relay verify", compressed)
	plain.run("relay restore --yes", compressed)
}
