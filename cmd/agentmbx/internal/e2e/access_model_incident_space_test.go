package e2e

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// filledStoreMiB is the most that the store of a filled volume grows to.
const filledStoreMiB = 14

var quickFilledSeeds = []int{1, 2, 3}

// The quick seeds must reach these situations between them.
const (
	restoredFromBucket = "a backup that only the bucket has is restored"
	copiesDropped      = "a restore drops local copies"
	dropForeseen       = "a dry run names the copies that would go"
	filledWithoutCopy  = "a volume without a bucket has space for a restore and its undo"
)

// TestAccessModelInAnIncidentOnAFilledVolume lets backups fill a volume of the manual's size. Any
// listed backup must then be drilled, restored and undone without any cleaning up, and the relay must
// be healthy after each step. No backup may lose its last copy, and the rules about mail are those of
// TestAccessModelInAnIncident. Every third seed has no bucket.
//
//test:gate
func TestAccessModelInAnIncidentOnAFilledVolume(t *testing.T) {
	t.Parallel()
	testkit.SmallVolume(t, 1) // skips the test if no seed could mount its volume
	if seeds := seedsFromEnvironment(t); seeds != nil {
		runSeedsWith(t, t.Name(), seeds, runOnFilledVolume)
		return
	}
	wantReached(t, runSeedsWith(t, t.Name(), quickFilledSeeds, runOnFilledVolume), restoredFromBucket, copiesDropped, dropForeseen, filledWithoutCopy)
}

// filledVolume is an incident in which the operator frees no space.
type filledVolume struct {
	*incident
	hashes []string // of the backups that must be listed somewhere
}

func runOnFilledVolume(s *scenario) {
	v := &filledVolume{incident: &incident{scenario: s}}
	hasBucket := s.seed%3 != 0
	s.relay = newModelRelay(s.t, false, hasBucket)
	sizeMiB := 7*filledStoreMiB + 80 // as in docs/operate/backups.md
	if !hasBucket {
		s.relay.keep = incidentKeep
		sizeMiB += incidentKeep * filledStoreMiB
	}
	s.relay.dir = filepath.Join(testkit.SmallVolume(s.t, sizeMiB), "store")
	s.prepare(approvalAuthority)
	s.authority = openAuthority
	s.launchAndSettle()
	s.check()
	v.fill()
	// How many random numbers fill takes depends on when the WAL is checkpointed.
	s.rand = rand.New(rand.NewPCG(uint64(s.seed), 3))

	v.step("drill", v.drillAny)
	source := v.pickBackup()
	v.step("dry run", func() { v.tryDryRun(source) })
	if s.chance(50) { // the undo then competes with the backup after the restore
		v.step("restore and undo at once", func() { v.restore(v.restore(source)) })
	} else {
		var replaced string
		v.step("restore", func() { replaced = v.restore(source) })
		v.step("send", func() { v.sendAndVanish() })
		v.step("undo", func() { v.restore(replaced) })
	}
	v.step("drill", v.drillAny)
	if !hasBucket {
		s.reach(filledWithoutCopy)
	}
}

// fill takes backups until the oldest has left the volume.
func (v *filledVolume) fill() {
	for v.storeMiB() < filledStoreMiB-4 { // the later steps add some mail
		v.sendAndVanish()
	}
	first := v.relay.backUp().File
	for slices.Contains(v.listBackups(), first) {
		if v.storeMiB() < filledStoreMiB-2 {
			v.sendAndVanish()
		}
		if v.chance(15) {
			v.revokeSender()
		}
		v.relay.backUp()
	}
	for _, e := range v.listAll() {
		v.hashes = append(v.hashes, e.Receipt.SHA256)
	}
}

func (v *filledVolume) storeMiB() int64 {
	size := v.relay.status().Store
	return (size.Data + size.Log - size.Reusable) >> 20
}

func (v *filledVolume) listAll() []backup.Entry {
	return testkit.Must(api.At(v.relay.dir).Backups(v.t.Context()))
}

// pickBackup prefers the oldest backup, which needs the most space if only the bucket has it.
func (v *filledVolume) pickBackup() string {
	list := v.listAll()
	if v.chance(60) {
		return list[len(list)-1].Path
	}
	return v.scenario.pick(list).Path
}

// step runs do, and checks the relay once it is idle.
func (v *filledVolume) step(name string, do func()) {
	v.events = append(v.events, name)
	do()
	v.relay.awaitIdle()
	v.relay.online("status").want(v.t, 0, "")
	list := v.listAll()
	for _, hash := range v.hashes {
		if !slices.ContainsFunc(list, func(e backup.Entry) bool { return e.Verified && e.Receipt.SHA256 == hash }) {
			v.t.Fatalf("the backup %s has no copy left:\n%s", hash, v.relay.online("log", "--op", "backup-prune").out)
		}
	}
	v.check()
	v.checkMail()
}

// run runs a relay command that must succeed, in 3 of 10 cases on the stopped relay.
func (v *filledVolume) run(ifRunning []string, args ...string) commandResult {
	if v.chance(30) {
		v.logf("stop, and run %s", args)
		v.stop()
		defer v.launch(v.allSettings())
		return v.relay.offline(args...)
	}
	v.logf("run %s", args)
	v.relay.client.Close()
	return v.relay.offline(append(args, ifRunning...)...)
}

func (v *filledVolume) drillAny() { v.run(nil, "drill", v.pickBackup()) }

func (v *filledVolume) tryDryRun(source string) {
	before := v.listBackups()
	plan := decode[restore.Receipt](v.t, v.run(nil, "restore", source, "--dry-run", "--json"))
	testkit.EqualSlices(v.t, "backups after a dry run", v.listBackups(), before)
	if len(plan.WouldDrop) > 0 {
		v.reach(dropForeseen)
	}
}

// restore returns the replaced store.
func (v *filledVolume) restore(source string) string {
	r := decode[restore.Receipt](v.t, v.run([]string{"--restart", "--yes"}, "restore", source, "--json"))
	v.noteRestore(r, mailPreserved)
	if warnings := strings.Join(r.Warnings, "\n"); strings.Contains(warnings, "disk") {
		v.t.Fatalf("got a warning about space:\n%s", warnings)
	}
	if offsite.IsURL(r.Source) {
		v.reach(restoredFromBucket)
	}
	for _, path := range r.Dropped {
		if _, err := os.Stat(path); err == nil || path == source {
			v.t.Fatalf("the restore of %s claims to have dropped %s", source, path)
		}
		v.reach(copiesDropped)
	}
	return r.Rollback
}
