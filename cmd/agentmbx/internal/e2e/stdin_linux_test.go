package e2e

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

func TestSignalEndsAWaitForAPipe(t *testing.T) {
	t.Parallel()
	for _, args := range []string{"evidence put --dry-run", "relay admin hosts revoke - --reason test --yes", "join -"} {
		t.Run(args, func(t *testing.T) {
			program := binary(t)
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			r, w, err := os.Pipe()
			mustWork(t, err)
			defer r.Close()
			defer w.Close()
			var stderr bytes.Buffer
			cmd := exec.CommandContext(ctx, program, strings.Fields(args)...)
			cmd.Stdin, cmd.Stderr, cmd.Env = r, &stderr, append(os.Environ(), "HOME="+t.TempDir())
			_, err = w.WriteString("    ")
			mustWork(t, err)
			mustWork(t, cmd.Start())
			await(t, "the command reads its input", func() bool {
				unread, err := unix.IoctlGetInt(int(r.Fd()), unix.TIOCINQ)
				mustWork(t, err)
				return unread == 0
			})
			mustWork(t, cmd.Process.Signal(syscall.SIGTERM))
			if err := cmd.Wait(); cmd.ProcessState.ExitCode() != cmdutil.CodeFailed || !strings.Contains(stderr.String(), "interrupted") {
				t.Errorf("got %v and %q; want exit code %d for the interruption", err, &stderr, cmdutil.CodeFailed)
			}
		})
	}
}

func TestCtrlCRefusesAConfirmation(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	newClient("laptop").enrol(t, serve(t, dir).url)
	cmd, keyboard, out, done := onTerminal(t, &syscall.SysProcAttr{Setsid: true, Setctty: true}, "relay", "admin", "hosts", "revoke", "laptop", "--reason", "test", "--store-dir", dir)
	await(t, "the question", func() bool { return strings.Contains(out.String(), "to confirm") })
	_, err := keyboard.WriteString("laptop\x03")
	mustWork(t, err)
	await(t, "the command ends", func() bool { return len(done) > 0 })
	if err := <-done; cmd.ProcessState.ExitCode() != cmdutil.CodeRefused {
		t.Errorf("got %v; want exit code %d\n%s", err, cmdutil.CodeRefused, out)
	}
}
