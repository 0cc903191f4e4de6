//go:build linux

package powercut

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// A restoreCase is a stopped relay that has mail, a revocation and a host from after its backup.
type restoreCase struct {
	m             *machine
	file          string         // the backup
	old, restored *ledger        // they differ only in the epoch
	laterHost     *wiretest.Host // enrolled only in the old store
}

func newRestoreCase(m *machine) restoreCase {
	r, old := m.fillStore()
	file := m.run("relay backup --json").field("file")
	old.addHistory(r)
	laterHost := r.enrol()
	restored := &ledger{idle: old.idle, reader: old.reader, items: old.items, revoked: old.revoked}
	r.stopOrKill()
	return restoreCase{m, file, old, restored, laterHost}
}

// check starts the relay. It must have either the old store, or one that was restored once, with
// a rollback copy. Both must have the later mail and revocations.
func (c restoreCase) check(reportedEpoch string) *relay {
	m := c.m
	r := m.startRelay()
	_, laterHostErr := r.queue(callerOf(c.laterHost))
	if reportedEpoch == "" && r.info.Epoch == c.old.epoch {
		c.old.audit(r)
		m.check(laterHostErr)
		return r
	}
	c.restored.epoch = r.info.Epoch
	if reportedEpoch != "" && reportedEpoch != r.info.Epoch {
		m.Fatalf("the restore to epoch %s was undone or repeated: %s", reportedEpoch, r.process)
	}
	c.restored.audit(r)
	if !unauthorised(laterHostErr) {
		m.Fatalf("pull of a host that the backup lacks: got %v; want status 401", laterHostErr)
	}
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
		p.prepare = func() {
			r = m.startRelay()
			// Each attempt starts from the same disk. Once its heartbeat is ten minutes old, the start changes the epoch.
			c.old.epoch = r.info.Epoch
		}
		m.sweep(p)
	})
}
