//go:build linux

package powercut

import (
	"maps"
	"testing"
)

// A restoreCase is a stopped relay that has mail and a revocation from after its backup.
type restoreCase struct {
	m             *machine
	file          string // the backup
	old, restored *ledger
}

func newRestoreCase(m *machine) restoreCase {
	r, old := m.fillStore()
	file := m.run("relay backup --json").field("file")
	restored := &ledger{idle: old.idle, reader: old.reader, items: maps.Clone(old.items)}
	old.addHistory(r)
	restored.revoked = old.revoked
	r.stopOrKill()
	return restoreCase{m, file, old, restored}
}

// check starts the relay. It must have either the old store, or one that was restored once, with
// the later revocations and a rollback copy.
func (c restoreCase) check(reportedEpoch string) *relay {
	m := c.m
	r := m.startRelay()
	if reportedEpoch == "" && r.info.Epoch == c.old.epoch {
		c.old.audit(r)
		return r
	}
	c.restored.epoch = r.info.Epoch
	if reportedEpoch != "" && reportedEpoch != r.info.Epoch {
		m.Fatalf("the restore to epoch %s was undone or repeated: %s", reportedEpoch, r.process)
	}
	c.restored.audit(r)
	m.verifyRollbackCopy("*.db")
	if copies := m.disk.glob(storeDir + "/rollback/*.db"); len(copies) > 1 {
		m.Fatalf("the store was replaced more than once: %q", copies)
	}
	return r
}

//test:gate
func TestRestore(t *testing.T) {
	t.Parallel()
	repeat(t, "sweep", func(m *machine) {
		c := newRestoreCase(m)
		m.sweepRelay(func() string { return m.report("to", "relay restore", c.file) }, c.check)
	})
}

// The steps run from the plan, through the restart, to the relay that serves again. Each disk that
// a cut leaves is also a snapshot that could be restored later, and must not repeat the request.
func TestRestoreWithRestart(t *testing.T) {
	t.Parallel()
	repeat(t, "sweep", func(m *machine) {
		c := newRestoreCase(m)
		var r *relay
		p := relayProcedure(func() string {
			restore := m.start("relay restore --restart --yes --json", c.file)
			m.await("the restore to end, or the relay to exit", func() bool { return !restore.running() || !r.running() })
			restore.stop() // it would wait for a relay that has exited
			return restore.field("to")
		}, c.check)
		p.prepare = func() { r = m.startRelay() }
		m.sweep(p)
	})
}
