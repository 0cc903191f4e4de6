package compat

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// upgradeCopy runs a command of the current build that migrates something, and returns the
// one new file that matches pattern. The command must name it on standard error.
func (f *fixture) upgradeCopy(pattern, line string, args ...string) string {
	f.t.Helper()
	files := func() set {
		paths, err := filepath.Glob(filepath.Join(f.dir, pattern))
		check(f.t, err)
		found := set{}
		for _, path := range paths {
			found[path] = true
		}
		return found
	}
	before := files()
	f.binary = current.binary
	var stderr strings.Builder
	cmd := f.command(line, args...)
	cmd.Stderr = &stderr
	err := cmd.Run()
	added := files().without(before)
	if err != nil || len(added) != 1 || !strings.Contains(stderr.String(), filepath.Base(added[0])) {
		f.t.Fatalf("%s: got %v, the new files %q and\n%s\nwant one copy, named there", cmd, err, added, &stderr)
	}
	return added[0]
}

// rollBack follows docs/deploy/older-versions.md, and leaves the oldest release installed.
func (f *fixture) rollBack(file string) {
	f.t.Helper()
	f.binary = releases[v060].binary
	check(f.t, tool(filepath.Join(f.dir, "relay"), "sh", "-c", `mv relay.db* "$(mktemp -d newer.XXXX)"`))
	f.run("relay restore --identity age-identity.txt", file)
	f.checkLists()
}

func TestOldestReleaseRestoresTheUpgradeCopy(t *testing.T) {
	for _, command := range []string{"relay log", "relay admin enrolments", "relay backup", "relay backups prune"} {
		t.Run(command, func(t *testing.T) {
			f := newFixture(t, current)
			f.rollBack(f.upgradeCopy("relay/rollback/*.age", command))
		})
	}
}

func TestSecondUpgradeSavesAFreshCopy(t *testing.T) {
	f := newFixture(t, current)
	first := f.upgradeCopy("relay/rollback/*.age", "relay log")
	f.binary = releases[v060].binary
	check(t, tool(f.dir, "sh", "-c", "rm relay/relay.db*"))
	f.run("relay restore --identity age-identity.txt", first) // the old release never serves this store
	f.rollBack(f.upgradeCopy("relay/rollback/*.age", "relay log"))
}

func TestUpgradeWithoutTheRecipient(t *testing.T) {
	f := newFixture(t, current)
	check(t, os.Remove(filepath.Join(f.dir, "relay/agentmbx.yaml")))
	file := f.upgradeCopy("relay/rollback/*.age", "relay log")
	check(t, tool(f.dir, "sh", "-c", "mv relay/rollback/identity-*.txt age-identity.txt"))
	f.rollBack(file)
}

func TestUpgradeWithEncryptionTurnedOff(t *testing.T) {
	f := newFixture(t, current)
	check(t, os.WriteFile(filepath.Join(f.dir, "relay/agentmbx.yaml"), []byte("backup: {allow_unencrypted: true}"), 0o600))
	plain := f.upgradeCopy("relay/rollback/*.db", "relay log")
	check(t, os.Remove(filepath.Join(f.dir, "relay/agentmbx.yaml"))) // that release does not know the setting
	f.rollBack(plain)
}

func TestRestoreOverAnOldStoreKeepsIt(t *testing.T) {
	f := newFixture(t, current)
	restore := func() any { return f.json("relay restore", "relay/backups/"+textAt(f.expected, "backups.0.file")) }
	receipt := restore()
	replaced := textAt(receipt, "rollback")
	if warnings := textAt(receipt, "warnings"); !strings.Contains(warnings, replaced) {
		t.Errorf("got the warnings %s; want them to name %s", warnings, replaced)
	}
	for range 4 { // more than the three rollback copies that are kept
		restore()
	}
	f.rollBack(replaced)
}

func TestOldestReleaseOpensTheCopyOfAHost(t *testing.T) {
	f := newFixture(t, current)
	file := f.upgradeCopy("studio/before-upgrade-*", "peers --home studio")
	f.binary = releases[v060].binary
	check(t, tool(f.dir, "sh", "-c", `rm studio/host.db* && mv "$0" studio/host.db`, file))
	f.expectRows("studio_peers", listAt(f.json("peers --home studio"), "peers"))
	f.expectRows("studio_inbox_reviewer", f.inbox("studio", "reviewer"))
}

// The reverse does not work, because no release before 0.10.0 can read a backup of schema 9.
func TestBackupOfAReleasedRelayToAFile(t *testing.T) {
	t.Parallel()
	for _, release := range selected(releases[v070:]) {
		s := newSandbox(t, release)
		s.startRelay()
		s.binary = current.binary
		s.run("relay backup mine.db")
		s.run("relay verify mine.db")
		s.run("relay drill mine.db")
		s.run("relay admin backups verify", filepath.Join(s.dir, "mine.db"))
		s.run("relay drill", textAt(s.json("relay backup"), "file"))
	}
}

// Leases and the indexes for threads are not a schema version, so both programs can use one home.
func TestReleasesShareAHomeWithWorkers(t *testing.T) {
	eachRelease(t, releases[v070:], func(t *testing.T, release build) {
		old := newHost(t, release, "alpha")
		worker := *old.sandbox
		worker.binary = current.binary
		task := textAt(old.json("send alpha-agent --subject s --body task"), "id")
		worker.run("next --mailbox alpha-agent --thread", task)
		worker.run("reply --ack --body done", task)
		followUp := textAt(old.json("send alpha-agent --subject s --body more --reply-to", task), "id")
		if got := textAt(worker.json("next --mailbox alpha-agent --thread", task), "id"); got != followUp {
			t.Errorf("got the message %s; want %s", got, followUp)
		}
		old.run("ack", followUp)
		old.run("prune --older-than 0s")
		if got := listAt(worker.json("thread", task), "messages"); len(got) != 1 {
			t.Errorf("after pruning, got the thread %v; want only the open reply", got)
		}
	})
}

// A release that does not know tokens for backups takes one for read-only, and keeps it as it is.
func TestOlderReleaseTakesABackupTokenForReadOnly(t *testing.T) {
	t.Parallel()
	s := newSandbox(t, current).with("MBX_ADMIN_LISTEN=127.0.0.1:0")
	old := s.with()
	old.binary = releases[v0100].binary
	wantExitCodes := func(relay server, backup int) {
		t.Helper()
		defer relay.stop()
		s.wantCronExitCodes(relay.adminURL(), backup)
		old.wantCronExitCodes(relay.adminURL(), backup)
	}
	relay := s.startRelay()
	s.run("relay admin tokens create cron --backups --out cron.token")
	wantExitCodes(relay, 0)
	wantExitCodes(old.startRelay(), 3)
	wantExitCodes(s.startRelay(), 0)
}

// wantCronExitCodes requires that cron.token may read, but not change the relay. backup is the exit code of a backup.
func (s *sandbox) wantCronExitCodes(adminURL string, backup int) {
	s.t.Helper()
	for line, want := range map[string]int{"relay admin queues": 0, "relay backup": backup, "relay rotate-epoch": 3} {
		cmd := s.command(line, "--url", adminURL, "--token-file", "cron.token")
		if out, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != want {
			s.t.Errorf("%s: got %s, %s; want exit code %d", line, cmd.ProcessState, out, want)
		}
	}
}
