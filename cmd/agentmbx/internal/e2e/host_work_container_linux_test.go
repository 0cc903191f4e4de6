package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func bindMount(t *testing.T, source, target string) string {
	testkit.NoError(t, os.MkdirAll(target, 0o700))
	if err := syscall.Mount(source, target, "", syscall.MS_BIND, ""); err != nil {
		t.Skipf("only root can make a bind mount: %v", err)
	}
	t.Cleanup(func() { testkit.NoError(t, syscall.Unmount(target, syscall.MNT_DETACH)) })
	return target
}

func TestWorkFindsTheKeysThroughBindMounts(t *testing.T) {
	t.Parallel()
	h, folder := newHome(t, "home"), t.TempDir()
	parent := filepath.Dir(h.dir)
	mountedHome, mountedParent := bindMount(t, h.dir, filepath.Join(folder, "my data")), bindMount(t, parent, t.TempDir())
	wantKeysRefused(t, folder, h.dir)
	wantKeysRefused(t, parent, mountedHome)
	wantKeysRefused(t, mountedParent, h.dir)
	wantKeysRefused(t, mountedParent, mountedHome)
	startWorkIn(t, bindMount(t, t.TempDir(), t.TempDir()), mountedHome, "--", "cat").Stop()
}

func TestWorkAsTheFirstProcessCollectsOrphans(t *testing.T) {
	t.Parallel()
	namespace := []string{"unshare", "--pid", "--fork", "--mount-proc", "--kill-child"}
	if err := exec.Command(namespace[0], append(namespace[1:], "true")...).Run(); err != nil {
		t.Skipf("a PID namespace requires root and unshare: %v", err)
	}
	h := newHome(t, "home")
	// A signal can be sent to a zombie, but not to a process that was collected.
	const script = `for i in 1 2 3 4 5; do orphans="$orphans $(true & echo $!)"; done
		for pid in $orphans; do while kill -0 $pid 2>/dev/null; do sleep 0.02; done; done
		for i in 1 2 3 4 5; do true & done
		exit $(cat)`
	work := workIn(t, t.TempDir(), h.dir, "--", "sh", "-c", script)
	cmd := exec.Command(namespace[0], append(namespace[1:], work.Args...)...)
	cmd.Dir, cmd.Env = work.Dir, work.Env
	worker := testkit.Start(t, cmd)
	worker.WaitForText("ready", 1)
	for code := 1; code <= 10; code++ {
		h.ask("worker", strconv.Itoa(code)).want(t, cmdutil.CodeFailed, "exit status "+strconv.Itoa(code)+".")
	}
	h.ask("worker", "0").want(t, 0, "")
	testkit.Equal(t, "a warning about orphans", strings.Contains(worker.Output.String(), "cannot collect"), false)
}
