package compat

import (
	"os"
	"path/filepath"
	"slices"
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

// schemaOf returns the statements that define a database, which may be encrypted to the fixture's identity.
func (f *fixture) schemaOf(path string) []string {
	data := []byte(readFile(f.t, path))
	if strings.HasSuffix(path, ".age") {
		data = f.decrypt(data)
	}
	plain := filepath.Join(f.t.TempDir(), "plain.db")
	check(f.t, os.WriteFile(plain, data, 0o600))
	db := openDatabase(f.t, plain)
	defer db.Close()
	return column(f.t, db, "SELECT sql FROM sqlite_schema WHERE sql IS NOT NULL ORDER BY name")
}

// wantOldSchema requires that file has the schema of a database of 0.6.0, so that this version can open it.
func (f *fixture) wantOldSchema(file, original string) {
	f.t.Helper()
	want := f.schemaOf(filepath.Join(unpackAsWritten(f.t, current, fixture060).dir, original))
	if got := f.schemaOf(file); len(want) == 0 || !slices.Equal(got, want) {
		f.t.Errorf("%s: got the schema %q; want %q", file, got, want)
	}
}

// rollBack requires that file is a whole copy of the store from before its migration.
func (f *fixture) rollBack(file string) {
	f.t.Helper()
	f.wantOldSchema(file, "relay/relay.db")
	f.binary = release.binary
	check(f.t, tool(filepath.Join(f.dir, "relay"), "sh", "-c", `mv relay.db* "$(mktemp -d newer.XXXX)"`))
	f.run("relay restore --identity age-identity.txt", file)
	f.checkLists()
}

func TestUpgradeCopyIsTheOldStore(t *testing.T) {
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
	check(t, tool(f.dir, "sh", "-c", "rm relay/relay.db*"))
	check(t, os.WriteFile(filepath.Join(f.dir, "relay/relay.db"), f.decrypt([]byte(readFile(t, first))), 0o600))
	f.edit("relay/relay.db", "UPDATE meta SET v = '5d2b7c1e-0000-4000-8000-000000000001' WHERE k = 'epoch'") // as the old release's restore does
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
	f.rollBack(f.upgradeCopy("relay/rollback/*.db", "relay log"))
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

func TestUpgradeCopyIsTheOldHost(t *testing.T) {
	f := newFixture(t, current)
	file := f.upgradeCopy("studio/before-upgrade-*", "peers --home studio")
	f.wantOldSchema(file, "studio/host.db")
	f.binary = release.binary
	check(t, tool(f.dir, "sh", "-c", `rm studio/host.db* && mv "$0" studio/host.db`, file))
	f.expectRows("studio_peers", listAt(f.json("peers --home studio"), "peers"))
	f.expectRows("studio_inbox_reviewer", f.inbox("studio", "reviewer"))
}

func TestBackupToAFileBetweenVersions(t *testing.T) {
	t.Parallel()
	for relay, command := range map[build]build{release: current, current: release} {
		s := newSandbox(t, relay)
		s.startRelay()
		s = s.using(command)
		s.run("relay backup mine.db")
		s.run("relay verify mine.db")
		s.run("relay drill mine.db")
		s.run("relay admin backups verify", filepath.Join(s.dir, "mine.db"))
		s.run("relay drill", textAt(s.json("relay backup"), "file"))
	}
}

// Both programs can use one home, also one from before 0.9.0, which lacks the indexes for threads.
func TestVersionsShareAHomeWithWorkers(t *testing.T) {
	t.Parallel()
	for _, old := range []host{newHost(t, release, "alpha"), unpack(t, release, fixture070).homes()[0]} {
		worker := old.using(current)
		worker.run("mailbox add builder")
		task := textAt(worker.json("send builder --subject s --body task"), "id")
		worker.run("next --mailbox builder --thread", task)
		worker.run("reply --ack --body done", task)
		followUp := textAt(old.json("send builder --subject s --body more --reply-to", task), "id")
		if got := textAt(worker.json("next --mailbox builder --thread", task), "id"); got != followUp {
			t.Errorf("got the message %s; want %s", got, followUp)
		}
		old.run("ack", followUp)
		old.run("prune --older-than 0s")
		if got := listAt(worker.json("thread", task), "messages"); len(got) != 1 {
			t.Errorf("after pruning, got the thread %v; want only the open reply", got)
		}
	}
}

func TestBackupTokenBetweenVersions(t *testing.T) {
	t.Parallel()
	s := newSandbox(t, current).with("MBX_ADMIN_LISTEN=127.0.0.1:0")
	s.startRelay().stop()
	s.run("relay admin tokens create cron --backups --out cron.token")
	for _, b := range []build{release, current} {
		relay := s.using(b).startRelay()
		s.wantCronExitCodes(relay.adminURL())
		s.using(release).wantCronExitCodes(relay.adminURL())
		relay.stop()
	}
}

// wantCronExitCodes requires that cron.token may read and take a backup, but not change the relay.
func (s *sandbox) wantCronExitCodes(adminURL string) {
	s.t.Helper()
	for line, want := range map[string]int{"relay admin queues": 0, "relay backup": 0, "relay rotate-epoch": 3} {
		cmd := s.command(line, "--url", adminURL, "--token-file", "cron.token")
		if out, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != want {
			s.t.Errorf("%s: got %s, %s; want exit code %d", line, cmd.ProcessState, out, want)
		}
	}
}
