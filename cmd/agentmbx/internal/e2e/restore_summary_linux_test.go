package e2e

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestRestoreAndDrillAreShortOnATerminal(t *testing.T) {
	t.Parallel()
	p, dir, file, _ := serveWithBackup(t)
	// run answers yes, and returns the output once that has reached lastText.
	run := func(code int, lastText string, args ...string) string {
		t.Helper()
		cmd, terminal := onTerminal(t, &syscall.SysProcAttr{Setsid: true, Setctty: true}, append([]string{"relay", args[0], file, "--store-dir", dir}, args[1:]...)...)
		testkit.Must(terminal.WriteString("y\n"))
		testkit.Equal(t, "the exit code", cmd.Wait(), code)
		cmd.awaitShown(lastText)
		return cmd.Output.String()
	}
	run(0, p.epoch, "restore", "--dry-run", "--details")
	run(0, "nothing was changed", "restore", "--dry-run")
	for _, flag := range []string{"--yes", "--yes=false"} {
		newClient("build-7").enrol(t, p.url)
		got := run(0, "serving again", "restore", "--restart", flag)
		if strings.Count(got, "build-7 will enrol again") != 1 || strings.Contains(got, "nothing was changed") || strings.Contains(got, "epoch") {
			t.Errorf("%s: got\n%s\nwant the summary, once", flag, got)
		}
	}
	code, stdout, stderr := command(t, nil, "relay", "restore", file, "--restart", "--yes", "--store-dir", dir)
	if code != 0 || !strings.Contains(stdout, "0 denials") || strings.Contains(stdout+stderr, "nothing was changed") {
		t.Errorf("piped: got exit %d and\n%s%s\nwant every row of a real restore", code, stderr, stdout)
	}

	if got := run(0, "drill passed", "drill"); strings.Contains(got, "stale epoch") {
		t.Errorf("got\n%s\nwant no checks that passed", got)
	}
	run(0, "stale epoch", "drill", "--details")
	testkit.NoError(t, os.Truncate(file, 8192))
	run(5, "! FAIL ", "drill")
}
