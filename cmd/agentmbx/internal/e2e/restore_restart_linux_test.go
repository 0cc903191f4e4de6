package e2e

import (
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/testkit"
)

func TestRestoreWithRestartAsksIfTheRelayIsStopped(t *testing.T) {
	t.Parallel()
	p, dir, file, beta := serveWithBackup(t)
	for _, tt := range []struct {
		answer   string
		code     int
		restored bool
	}{{"n\n", cmdutil.CodeRefused, false}, {"y\n", 0, true}} {
		epoch := p.epoch
		p.Stop()
		restore, terminal := onTerminal(t, &syscall.SysProcAttr{Setsid: true, Setctty: true}, "relay", "restore", file, "--restart", "--store-dir", dir)
		restore.WaitForText("[y/N]", 1)
		_, err := terminal.WriteString(tt.answer)
		testkit.NoError(t, err)
		testkit.Equal(t, "the exit code", restore.Wait(), tt.code)
		p = serve(t, dir)
		testkit.Equal(t, "the epoch has changed", p.epoch != epoch, tt.restored)
		wantPull(t, beta, p, 2)
	}
}
