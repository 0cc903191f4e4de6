package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/clitest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestPruneCommandOnAFullDisk(t *testing.T) {
	t.Parallel()
	volume := testkit.SmallVolume(t, 8)
	h := &homeDir{t: t, name: "desk", dir: filepath.Join(volume, "desk")}
	h.run("init", "--name", h.name)
	send := []string{"send", "owner", "--subject", "s", "--body", strings.Repeat("x", 100_000)}
	for range 5 {
		h.run("ack", strings.Fields(h.run(send...))[0])
	}
	clitest.FillVolume(t, filepath.Join(volume, "filler"))
	runToEnd(t, h.command(send...)).want(t, 1, "KiB) with agentmbx prune --older-than 90d")
	removed := 0
	testkit.WaitUntil(t, "all the mail is old enough", func() bool {
		removed += decode[struct{ Removed int }](t, runToEnd(t, h.command("prune", "--older-than", "1s", "--json"))).Removed
		return removed == 5
	})
	h.run(send...)
}

// Closing inotify would delay the command's exit by about 10 ms.
func TestWaitingCommandNeedsNoInotify(t *testing.T) {
	t.Parallel()
	if _, err := os.Stat("/proc/sys/fs/dir-notify-enable"); err != nil {
		t.Skip("this kernel lacks F_NOTIFY")
	}
	h := newHome(t, "desk")
	waiter := testkit.Start(t, h.command("next", "--wait"))
	waiter.WaitUntil("it watches for mail", func() bool {
		_, err := os.Stat(filepath.Join(h.dir, "mail.wake"))
		return err == nil
	})
	for _, fd := range testkit.Must(filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", waiter.Cmd.Process.Pid))) {
		if target, err := os.Readlink(fd); err == nil && target == "anon_inode:inotify" {
			t.Error("the command has opened inotify")
		}
	}
	h.run("send", "owner", "--subject", "s", "--body", "the turn")
	testkit.Equal(t, "exit code", waiter.Wait(), 0)
	testkit.Contains(t, "output", waiter.Output.String(), "the turn")
}
