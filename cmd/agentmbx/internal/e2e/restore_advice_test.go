package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// newTightIncident starts a relay on a small volume. It has one backup without mail, and four of about 4 MiB.
func newTightIncident(s *scenario, withBucket bool) (in *incident, empty string) {
	in = &incident{scenario: s}
	s.relay = newModelRelay(s.t, false, withBucket)
	s.relay.dir = filepath.Join(testkit.SmallVolume(s.t, incidentVolumeMiB), "store")
	s.prepare(approvalAuthority)
	s.authority = openAuthority
	s.launchAndSettle()
	s.check()
	empty = s.relay.backUp().File
	for s.relay.status().Totals.Bytes < 4<<20 {
		in.sendAndVanish()
	}
	for range 4 {
		s.relay.backUp()
	}
	return in, empty
}

// leaveFree fills the volume until only size bytes more than the relay's reserve are free.
func (in *incident) leaveFree(size int64) {
	testkit.NoError(in.t, os.RemoveAll(in.ballastFile()))
	free, disk, err := safefile.Space(in.relay.dir)
	testkit.NoError(in.t, err)
	testkit.NoError(in.t, os.WriteFile(in.ballastFile(), make([]byte, free-backup.MailSpace(disk)/2-size), 0o600))
}

var pruneAdvice = regexp.MustCompile(`agentmbx relay (backups prune( relay-\S+\.age)+)`)

// followAdvice runs the command that a refusal suggests.
func (in *incident) followAdvice(refusal commandResult) {
	advice := pruneAdvice.FindStringSubmatch(refusal.errw)
	if refusal.code != 1 || advice == nil || strings.Contains(refusal.errw, "--replaced") {
		in.t.Fatalf("got exit code %d; want advice to remove backups, and no replaced store\n%s", refusal.code, refusal.errw)
	}
	in.relay.offline(append(strings.Fields(advice[1]), "--yes")...)
}

//test:slow
func TestAdviceLetsAnUndoGetLeftOutMailBack(t *testing.T) {
	t.Parallel()
	runSeedsWith(t, t.Name(), []int{1}, func(s *scenario) {
		in, empty := newTightIncident(s, false)
		t, d := s.t, s.relay
		s.stop()
		in.leaveFree(3 << 20)
		first := decode[restore.Receipt](t, d.offline("restore", empty, "--json"))
		if first.NewerMail == 0 {
			t.Fatal("the restore has left no mail out")
		}
		s.launchAndSettle()
		const note = "it may have the only copy of"
		for _, args := range [][]string{{"backups"}, {"backups", "--replaced"}, {"backups", "prune", "--replaced", "--dry-run"}, {"status"}} {
			got := d.online(args...)
			testkit.Contains(t, strings.Join(args, " "), got.out+got.errw, note)
			if strings.Contains(got.out+got.errw, "prune --replaced") {
				t.Errorf("%s suggests removing the store:\n%s%s", args, got.out, got.errw)
			}
		}

		undo := []string{"restore", first.Rollback, "--restart", "--yes"}
		failed := d.status().Job(admin.JobBackup).Wanted
		testkit.Equal(t, "the reason for the pending backup", failed, "a restore")
		in.followAdvice(d.online(undo...))
		d.online(undo...).want(t, 0, "")
		d.awaitIdle()
		in.checkMail()
		got := d.online("backups", "--replaced")
		if strings.Contains(got.errw, note) {
			t.Errorf("the mail is back, but:\n%s", got.errw)
		}
	})
}

//test:slow
func TestAdviceWorksWithADamagedStore(t *testing.T) {
	t.Parallel()
	runSeedsWith(t, t.Name(), []int{1}, func(s *scenario) {
		in, _ := newTightIncident(s, false)
		s.stop()
		testkit.NoError(s.t, os.WriteFile(filepath.Join(s.relay.dir, "relay.db"), []byte(strings.Repeat("damage", 4096)), 0o600))
		in.leaveFree(-3 << 20)
		restore := []string{"restore", "latest", "--force"}
		in.followAdvice(runProgram(s.t, s.relay.env(), append([]string{"relay"}, restore...)...))
		s.relay.offline(restore...)
	})
}

//test:slow
func TestStatusSparesTheStoreOfARefusedUndo(t *testing.T) {
	t.Parallel()
	runSeedsWith(t, t.Name(), []int{1}, func(s *scenario) {
		in, _ := newTightIncident(s, false)
		d := s.relay
		first := decode[restore.Receipt](s.t, d.online("restore", "latest", "--restart", "--yes", "--json"))
		d.awaitIdle()
		backups := in.listBackups()
		for _, older := range backups[:len(backups)-1] { // so that none can make way
			d.offline("backups", "prune", filepath.Base(older), "--yes")
		}
		s.stop()
		in.leaveFree(2 << 20)
		s.launchAndSettle()
		testkit.WaitUntil(s.t, "the status mentions the replaced store", func() bool { return strings.Contains(d.online("status").out, "prune --replaced") })
		d.online("restore", first.Rollback, "--restart", "--yes").want(s.t, 1, "not enough disk space")
		if status := d.online("status").out; strings.Contains(status, "prune --replaced") {
			s.t.Errorf("the status still suggests removing the store:\n%s", status)
		}
	})
}

// The volume has space for one copy of the backup, but not for its download as well.
//
//test:gate
func TestDryRunOfABackupInTheBucketDropsNothing(t *testing.T) {
	t.Parallel()
	runSeedsWith(t, t.Name(), []int{1}, func(s *scenario) {
		in, _ := newTightIncident(s, true)
		t, d := s.t, s.relay
		files := in.listBackups()
		name := filepath.Base(files[1])
		d.offline("backups", "prune", name, "--yes")
		s.stop()
		in.leaveFree(testkit.Must(os.Stat(files[2])).Size() + 2<<20)
		files = in.listBackups()
		plan := decode[restore.Receipt](t, d.offline("restore", name, "--dry-run", "--json"))
		if plan.After.Bytes < 4<<20 || len(plan.WouldDrop) == 0 || !offsite.IsURL(plan.Source) {
			t.Errorf("got %+v; want the plan for the bucket's backup, and the copies that would go", plan)
		}
		testkit.EqualSlices(t, "backups", in.listBackups(), files)
		for _, e := range decode[[]backup.Entry](t, d.offline("backups", "--json")) {
			testkit.Equal(t, e.Path+" is verified", e.Verified, true)
		}
		done := decode[restore.Receipt](t, d.offline("restore", name, "--json"))
		testkit.EqualSlices(t, "dropped", done.Dropped, plan.WouldDrop)
	})
}
