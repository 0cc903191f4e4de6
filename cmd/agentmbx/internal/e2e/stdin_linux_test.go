package e2e

import (
	"io"
	"os"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestSignalEndsAWaitForAPipe(t *testing.T) {
	t.Parallel()
	for _, args := range []string{"evidence put --dry-run", "relay admin hosts revoke - --reason test --yes", "join -"} {
		t.Run(args, func(t *testing.T) {
			cmd := plainProgram(t, []string{"HOME=" + t.TempDir()}, strings.Fields(args)...)
			r, w, err := os.Pipe()
			testkit.NoError(t, err)
			defer r.Close()
			defer w.Close()
			cmd.Stdin, cmd.Stdout = r, io.Discard
			_, err = w.WriteString("    ")
			testkit.NoError(t, err)
			p := launch(t, cmd)
			testkit.WaitUntil(t, "the command reads its input", func() bool {
				unread, err := unix.IoctlGetInt(int(r.Fd()), unix.TIOCINQ)
				testkit.NoError(t, err)
				return unread == 0
			})
			p.Signal(syscall.SIGTERM)
			if p.Wait() != cmdutil.CodeFailed || !strings.Contains(p.Output.String(), "interrupted") {
				t.Errorf("got %v and %q; want exit code %d for the interruption", p.Err, p.Output, cmdutil.CodeFailed)
			}
		})
	}
}

func TestCtrlCRefusesAConfirmation(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	newClient("laptop").enrol(t, serve(t, dir).url)
	p, keyboard := onTerminal(t, &syscall.SysProcAttr{Setsid: true, Setctty: true}, "relay", "admin", "hosts", "revoke", "laptop", "--reason", "test", "--store-dir", dir)
	p.awaitShown("to confirm")
	_, err := keyboard.WriteString("laptop\x03")
	testkit.NoError(t, err)
	if p.Wait() != cmdutil.CodeRefused {
		t.Errorf("got %v; want exit code %d\n%s", p.Err, cmdutil.CodeRefused, p.Output)
	}
}
