package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// workIn returns a worker for the mailbox "worker", as a shell would start it in folder.
func workIn(t *testing.T, folder, home string, args ...string) *exec.Cmd {
	cmd := program(t, append([]string{"work", "--home", home, "--mailbox", "worker"}, args...)...)
	cmd.Dir, cmd.Env = folder, append(cmd.Env, "PWD="+folder)
	return cmd
}

func startWorkIn(t *testing.T, folder, home string, args ...string) *testkit.Process {
	worker := testkit.Start(t, workIn(t, folder, home, args...))
	worker.WaitForText("ready", 1)
	return worker
}

func wantKeysRefused(t *testing.T, folder, home string, flags ...string) {
	t.Helper()
	worker := testkit.Start(t, workIn(t, folder, home, append(flags, "--", "cat")...))
	worker.WaitForText("--allow-keys-in-folder", 1)
	testkit.Equal(t, "exit code in "+folder, worker.Wait(), cmdutil.CodeRefused)
}

func linkTo(t *testing.T, target string) string {
	link := filepath.Join(t.TempDir(), "link")
	testkit.NoError(t, os.Symlink(target, link))
	return link
}

// wantTaskGivenBack sends a task, and requires the worker to exit with code and leave it to the next one.
func (h *homeDir) wantTaskGivenBack(worker *testkit.Process, code int, cause string) {
	h.t.Helper()
	id := strings.Fields(h.run("send", "worker", "--subject", "s", "--body", "b"))[0]
	worker.WaitForText(cause, 1)
	testkit.Equal(h.t, "exit code", worker.Wait(), code)
	next := h.startWork(`echo "attempt $MBX_TASK_ATTEMPT"`)
	next.WaitForText("task done", 1)
	testkit.Contains(h.t, "the thread", h.run("thread", id), "attempt 1")
	next.Stop()
}

func TestWorkRefusesAFolderThatContainsTheKeys(t *testing.T) {
	t.Parallel()
	h := newHome(t, "home")
	parent, linkedHome := filepath.Dir(h.dir), linkTo(t, h.dir)
	for _, c := range []struct{ folder, home string }{
		{h.dir, h.dir},
		{h.dir, "."},
		{parent, "home"},
		{"/", h.dir},
		{linkTo(t, parent), h.dir},
		{parent, linkedHome},
		{filepath.Dir(linkedHome), linkedHome},
	} {
		wantKeysRefused(t, c.folder, c.home)
	}
	wantKeysRefused(t, parent, h.dir, "--service")
	testkit.Equal(t, "the mailbox was created", strings.Contains(h.run("mailbox", "list"), "worker"), false)

	worker := startWorkIn(t, parent, h.dir, "--allow-keys-in-folder", "--", "ls", "home")
	h.ask("worker", "b").want(t, 0, "keys.json")
	worker.Stop()
}

// The unit does not restart a worker after exit code 3.
func TestWorkServiceRestartsAfterOtherRefusals(t *testing.T) {
	t.Parallel()
	mountPoint := t.TempDir()
	testkit.NoError(t, os.Chmod(mountPoint, 0o755))
	runToEnd(t, workIn(t, t.TempDir(), mountPoint, "--", "cat")).want(t, cmdutil.CodeRefused, "chmod 700")
	runToEnd(t, workIn(t, t.TempDir(), mountPoint, "--service", "--", "cat")).want(t, cmdutil.CodeFailed, "chmod 700")
}

func TestWorkRunsInTheFolderAtItsPath(t *testing.T) {
	t.Parallel()
	h := newHome(t, "home")
	folder := filepath.Join(filepath.Dir(h.dir), "clone")
	create := func(version string) {
		testkit.NoError(t, os.Mkdir(folder, 0o700))
		testkit.NoError(t, os.WriteFile(filepath.Join(folder, "version"), []byte(version), 0o600))
		testkit.NoError(t, os.WriteFile(filepath.Join(folder, "agent"), []byte("#!/bin/sh\ncat version\n"), 0o700))
	}
	create("first")
	worker := startWorkIn(t, folder, "../home", "--", "./agent")
	h.ask("worker", "b").want(t, 0, "first")

	moved := filepath.Join(t.TempDir(), "moved")
	testkit.NoError(t, os.Rename(folder, moved))
	create("second")
	h.ask("worker", "b").want(t, 0, "second")
	testkit.NoError(t, os.RemoveAll(moved))
	h.ask("worker", "b").want(t, 0, "second")

	testkit.NoError(t, os.RemoveAll(folder))
	h.wantTaskGivenBack(worker, cmdutil.CodeFailed, "cannot enter the working folder")
}

func TestWorkRefusesAFolderThatIsReplacedByOneWithTheKeys(t *testing.T) {
	t.Parallel()
	h, folder := newHome(t, "home"), linkTo(t, t.TempDir())
	worker := startWorkIn(t, folder, h.dir, "--service", "--", "cat")
	testkit.NoError(t, os.Rename(linkTo(t, filepath.Dir(h.dir)), folder))
	h.wantTaskGivenBack(worker, cmdutil.CodeRefused, "contains this host's keys")
}
