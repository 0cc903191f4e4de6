package e2e

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/clitest"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// serveInNamespace serves dir in a mount namespace of its own, after running the shell
// commands in mounts there.
func serveInNamespace(t *testing.T, mounts, dir string, env ...string) *process {
	t.Helper()
	flags := "-rm"
	if os.Geteuid() == 0 { // in a user namespace, root could not reach the database's socket
		flags = "-m"
	}
	if out, err := exec.Command("unshare", flags, "true").CombinedOutput(); err != nil {
		t.Skipf("no mount namespace: %v: %s", err, out)
	}
	cmd := exec.Command("unshare", flags, "sh", "-ec", mounts+`; exec "$@"`, "sh", testkit.Program(t), "relay", "serve", "--store-dir", dir, "--port", "0")
	cmd.Env = slices.Concat(os.Environ(), testkit.DistantSchedules(), env)
	return startRelay(t, cmd).awaitServing()
}

func TestPathsAreTheCallers(t *testing.T) {
	t.Parallel()
	for name, mounts := range map[string]string{
		"private folder":   `mount -t tmpfs tmpfs "$MINE"; mount --bind "$STORE" "$SERVED"`,
		"read-only folder": `mount --bind "$MINE" "$MINE"; mount -o remount,bind,ro "$MINE"; mount --bind "$STORE" "$SERVED"`,
		"other files":      `mount -t tmpfs tmpfs "$MINE"; echo no >"$MINE/a.db.age"; echo no >"$MINE/id"; mount --bind "$STORE" "$SERVED"; mount -t tmpfs tmpfs "$STORE"`,
		"shared folder":    `mount --bind "$STORE" "$SERVED"`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			id := testkit.AgeIdentity()
			dir, served, mine := t.TempDir(), t.TempDir(), t.TempDir()
			file, identity := filepath.Join(mine, "a.db.age"), filepath.Join(mine, "id")
			if err := os.WriteFile(identity, []byte(id.String()), 0o600); err != nil {
				t.Fatal(err)
			}
			p := serveInNamespace(t, mounts, served, "STORE="+dir, "SERVED="+served, "MINE="+mine, "MBX_BACKUP_AGE_RECIPIENT="+id.Recipient().String())
			relay := func(args ...string) commandResult {
				return runProgram(t, nil, append(append([]string{"relay"}, args...), "--store-dir", dir)...)
			}

			for _, to := range []string{file, mine} {
				var printed backup.Manifest
				r := relay("backup", to, "--json")
				r.want(t, 0, "")
				if err := json.Unmarshal([]byte(r.out), &printed); err != nil {
					t.Fatal(err)
				}
				report, err := backup.Verify(t.Context(), printed.File, backup.VerifyOptions{Identities: []age.Identity{id}})
				if err != nil || !report.Good || !report.Encrypted || report.Receipt == nil || filepath.Dir(printed.File) != mine || report.Receipt.File != printed.File {
					t.Fatalf("backup %s: got %s: %+v, %v; want a good encrypted backup there, with its manifest", to, printed.File, report, err)
				}
			}
			relay("backup", file).want(t, 3, "exists")
			relay("backup", filepath.Join(mine, "b.json")).want(t, 3, "reserved")
			relay("backup", filepath.Join(mine, "missing", "b.db")).want(t, 4, "destination folder")
			entries, err := os.ReadDir(mine)
			if err != nil || len(entries) != 5 {
				t.Errorf("got %v, %v; want the identity and two backups with manifests", entries, err)
			}
			for _, e := range entries {
				if info, err := e.Info(); err != nil || info.Mode().Perm() != 0o600 {
					t.Errorf("%s: got %v, %v; want mode 0600", e.Name(), info, err)
				}
			}
			if left, _ := filepath.Glob(filepath.Join(dir, ".drill-*")); len(left) > 0 {
				t.Errorf("got %q; want nothing left in the store's folder", left)
			}

			relay("drill", file, "--identity", identity).want(t, 0, "drill passed")
			relay("admin", "drills", "run", file, "--identity", identity).want(t, 0, "drill passed")
			relay("admin", "backups", "verify", file, "--identity", identity).want(t, 0, ": a good backup")

			// The relay checks its own backup, with an identity that only the caller may have.
			var own backup.Manifest
			if err := json.Unmarshal([]byte(relay("backup", "--json").out), &own); err != nil {
				t.Fatal(err)
			}
			relay("drill", "--identity", identity).want(t, 0, filepath.Base(own.File))
			relay("admin", "backups", "verify", own.File, "--identity", identity).want(t, 0, ": a good backup")
			log := relay("log", "--json")
			log.want(t, 0, "relay-run-job")
			if output := log.out + p.Output.String(); strings.Contains(output, id.String()) || strings.Contains(output, `"secret"`) {
				t.Errorf("the identity is in a log:\n%s", output)
			}
		})
	}
}

func TestBackupToAFullFolderLeavesNothing(t *testing.T) {
	t.Parallel()
	dir, mine := t.TempDir(), testkit.SmallVolume(t, 1)
	serveInNamespace(t, "mount -t tmpfs tmpfs "+mine, dir)
	stuffing := filepath.Join(mine, "stuffing")
	clitest.FillVolume(t, stuffing)
	runProgram(t, nil, "relay", "backup", filepath.Join(mine, "a.db"), "--store-dir", dir).want(t, 1, "no space left")
	if err := os.Remove(stuffing); err != nil {
		t.Fatal(err)
	}
	clitest.WantEmptyDir(t, mine)
}

func TestBackupFromAReplicaWithAPrivateFolder(t *testing.T) {
	t.Parallel()
	d, dir, mine := newDatabaseRelay(t, pgtest.URL(t)), t.TempDir(), t.TempDir()
	serveInNamespace(t, "mount -t tmpfs tmpfs "+mine, dir, d.env()...)
	d.serve(t.TempDir())
	file := filepath.Join(mine, "a.db")
	d.run(dir, "relay", "backup", file).want(t, 0, file)
	d.run(dir, "relay", "drill", file).want(t, 0, "drill passed")
}
