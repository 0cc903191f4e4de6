//go:build linux

package powercut

import (
	"cmp"
	"strings"
	"syscall"
)

// anySync matches the syncs, which the tests treat as the steps of a command. A power cut
// just before a sync can leave any state that a cut since the previous sync could.
const anySync = "^fsync"

// A procedure is a command that must be safe to interrupt at any step.
type procedure struct {
	// rewind starts every attempt from the disk as it was before the first. It suits
	// commands whose only effects are on the disk.
	rewind bool
	// syncs, if set, replaces anySync, to leave out the steps that other tests cover.
	syncs string
	// prepare, if set, runs before each attempt.
	prepare func()
	// run runs the command to its end, and returns what it reported, or "".
	run func() string
	// check verifies the disk after an attempt, including whatever was reported.
	check func(reported string)
	// resume, if set, continues after a failed attempt without a reboot. It returns a
	// check of its own work, which runs after a power cut.
	resume func(reported string) (check func())
}

// sweep cuts the power at every step of a procedure and after its end. It then fails each
// sync of a folder, a database or the store's WAL, and fails or kills the procedure at a
// sample of all steps.
func (m *machine) sweep(p procedure) {
	p.syncs = cmp.Or(p.syncs, anySync)
	var start *disk
	if p.rewind {
		start = m.powerOff()
	}
	attempt := func(f *fault) string {
		if m.Failed() {
			m.FailNow()
		}
		if p.rewind {
			m.boot(start.afterCut(keepAll))
		}
		if p.prepare != nil {
			p.prepare()
		}
		m.inject(f)
		reported := p.run()
		f.disarm()
		if f.hit() {
			m.note("the fault hit %q; reported: %q", f.calls()[f.skip], reported)
		}
		return reported
	}

	var steps []call
	for step := 0; steps == nil; step++ {
		f := &fault{pattern: p.syncs, skip: step, errno: errKilled}
		reported := attempt(f)
		if !f.hit() {
			if steps = f.calls(); reported == "" || len(steps) == 0 {
				m.Fatalf("without a fault, the command reported %q after %d syncs: %s", reported, len(steps), m.lastProcess())
			}
		}
		cut, outcomes := m.powerOff(), []outcome{keepSome(m.random)}
		if !f.hit() || reported != "" && m.random.IntN(2) == 0 {
			outcomes[0] = keepNothing
		}
		if p.rewind {
			outcomes = append(outcomes, cut.reorderings()...)
		}
		for _, o := range outcomes {
			m.bootAfterCut(cut, o)
			p.check(reported)
		}
	}
	m.Logf("%d steps", len(steps))

	for _, f := range m.faultsFor(p.syncs, steps) {
		reported := attempt(f)
		if f.hit() {
			m.requireExit(f)
		}
		check := func() { p.check(reported) }
		if p.resume != nil {
			m.crash()
			check = p.resume(reported)
		}
		m.cutPower(keepNothing)
		check()
	}
}

func (m *machine) faultsFor(syncs string, steps []call) (faults []*fault) {
	for i, step := range steps {
		if step.verb == "fsyncdir" || strings.HasSuffix(step.path, ".db") || strings.HasSuffix(step.path, "relay.db-wal") {
			faults = append(faults, &fault{pattern: syncs, skip: i, errno: m.diskError()})
		}
	}
	for _, errno := range []syscall.Errno{m.diskError(), errKilled} {
		faults = append(faults, &fault{pattern: syncs, skip: m.random.IntN(len(steps)), errno: errno})
	}
	return faults
}
