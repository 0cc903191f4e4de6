package e2e

import (
	"cmp"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/clitest"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// restoreOnTerminal runs "relay restore" on a terminal, and types answer after its plan and its
// question. With an empty answer, there must be no question.
func restoreOnTerminal(t *testing.T, answer string, args ...string) (code int) {
	t.Helper()
	restore, terminal := onTerminal(t, &syscall.SysProcAttr{Setsid: true, Setctty: true}, append([]string{"relay", "restore"}, args...)...)
	if answer != "" {
		restore.WaitForText("[y/N]", 1)
		wantSubstrings(t, restore.Output.String(), "to the backup of", "This changes the relay ")
	}
	testkit.Must(terminal.WriteString(cmp.Or(answer, "n") + "\n"))
	return restore.Wait()
}

func TestRestoreOfAStoppedRelayAsks(t *testing.T) {
	t.Parallel()
	p, dir, file, beta := serveWithBackup(t)
	for _, tt := range []struct {
		flag, answer string
		code         int
	}{
		{"--restart", "n", cmdutil.CodeRefused}, {"--restart", "y", 0},
		{"--restart=false", "n", cmdutil.CodeRefused}, {"--restart=false", "y", 0},
		{"--force", "n", cmdutil.CodeRefused}, {"--yes", "", 0},
	} {
		epoch := p.epoch
		p.Stop()
		testkit.Equal(t, "the exit code with "+tt.flag, restoreOnTerminal(t, tt.answer, file, tt.flag, "--store-dir", dir), tt.code)
		p = serve(t, dir)
		testkit.Equal(t, "the epoch has changed", p.epoch != epoch, tt.code == 0)
		wantPull(t, beta, p, 2)
	}
}

func TestRestoreOfALostStoreAsks(t *testing.T) {
	t.Parallel()
	p, dir, file, _ := serveWithBackup(t)
	p.Stop()
	newFolder := filepath.Join(t.TempDir(), "new")
	args := []string{file, "--key-lost", "--store-dir", newFolder}
	testkit.Equal(t, "the exit code after no", restoreOnTerminal(t, "n", args...), cmdutil.CodeRefused)
	clitest.WantEmptyDir(t, filepath.Dir(newFolder))
	testkit.Equal(t, "the exit code after yes", restoreOnTerminal(t, "y", args...), 0)

	writeFile(t, filepath.Join(dir, "relay.db"), strings.Repeat("damaged ", 1024))
	testkit.Equal(t, "the exit code for a damaged store", restoreOnTerminal(t, "y", file, "--force", "--store-dir", dir), 0)
	serve(t, dir)
}

// A password manager passes the identity through a pipe, which the plan and the restore must share.
func TestRestoreAsksWithAPipedIdentity(t *testing.T) {
	t.Parallel()
	dir, identity := t.TempDir(), newIdentity(t)
	file, pipe := filepath.Join(t.TempDir(), "copy.db.age"), filepath.Join(t.TempDir(), "identity")
	serve(t, dir).Stop()
	runProgram(t, []string{"MBX_BACKUP_AGE_IDENTITY=" + identity.String()}, "relay", "backup", file, "--store-dir", dir).want(t, 0, "")
	testkit.NoError(t, syscall.Mkfifo(pipe, 0o600))
	launch(t, exec.Command("sh", "-c", `echo "$1" >"$2"`, "sh", identity.String(), pipe))
	testkit.Equal(t, "the exit code", restoreOnTerminal(t, "y", file, "--identity", pipe, "--store-dir", dir), 0)
}

func TestPostgresRestoreAsks(t *testing.T) {
	t.Parallel()
	d, dir, file := newDatabaseRelay(t, pgtest.URL(t)), t.TempDir(), filepath.Join(t.TempDir(), "copy.db")
	p := d.serve(dir)
	d.run(dir, "relay", "backup", file).want(t, 0, "")
	writeFile(t, filepath.Join(dir, "agentmbx.env"), strings.Join(d.env(), "\n"))
	for answer, code := range map[string]int{"n": cmdutil.CodeRefused, "y": 0} {
		epoch := p.epoch
		p.Stop()
		testkit.Equal(t, "the exit code", restoreOnTerminal(t, answer, file, "--store-dir", dir), code)
		p = d.serve(dir)
		testkit.Equal(t, "the epoch has changed", p.epoch != epoch, code == 0)
	}
}
