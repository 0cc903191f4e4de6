package wake

import (
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func startWatch(t *testing.T, watch watchFunc, home string) *Watcher {
	w := watch(Mail, home, slog.New(slog.DiscardHandler))
	t.Cleanup(w.Close)
	testkit.Receive(t, "the start of the watch", w.C)
	return w
}

func usesInotify() bool {
	return slices.ContainsFunc(testkit.Must(filepath.Glob("/proc/self/fd/*")), func(fd string) bool {
		target, err := os.Readlink(fd)
		return err == nil && target == "anon_inode:inotify"
	})
}

func TestOnlyTheDefaultWatchUsesInotify(t *testing.T) {
	if _, err := os.Stat("/proc/sys/fs/dir-notify-enable"); err != nil {
		t.Skip("this kernel lacks F_NOTIFY")
	}
	startWatch(t, Signal.WatchWithSIGIO, t.TempDir())
	testkit.Equal(t, "with SIGIO", usesInotify(), false)
	startWatch(t, Signal.Watch, t.TempDir())
	testkit.Equal(t, "by default", usesInotify(), true)
}

func TestOtherSignalDoesNotWake(t *testing.T) {
	home, longAgo := t.TempDir(), time.Now().Add(-time.Hour)
	testkit.NoError(t, Daemon.Create(home), Mail.Create(home), os.Chtimes(filepath.Join(home, string(Mail)), longAgo, longAgo))
	w := Mail.WatchWithSIGIO(home, slog.New(slog.DiscardHandler))
	testkit.Receive(t, "the start of the watch", w.C)
	for range 2000 {
		testkit.NoError(t, Daemon.Send(home))
	}
	w.Close()
	testkit.Equal(t, "wake-ups", len(w.C), 0)
}

// The child sends signals as any release does. SIGIO would end it.
func TestChildSendsSignalsButGetsNone(t *testing.T) {
	home := t.TempDir()
	const showState = `grep -E '^Sig(Blk|Ign)' /proc/self/status; ls /proc/self/fd`
	before := testkit.Must(exec.Command("sh", "-c", showState).Output())
	w := startWatch(t, Signal.WatchWithSIGIO, home)
	for range 3 {
		during := testkit.Must(exec.Command("sh", "-c", `touch "$0"; `+showState, w.path).Output())
		testkit.Equal(t, "the child's signals and files", string(during), string(before))
		testkit.Receive(t, "the signal", w.C)
	}
}

func TestSignalsOnAFullDisk(t *testing.T) {
	forEachWatch(t, func(t *testing.T, watch watchFunc) {
		home := testkit.SmallVolume(t, 1)
		testkit.NoError(t, os.WriteFile(filepath.Join(home, "filler"), make([]byte, 1<<20), 0o600))
		w := startWatch(t, watch, home)
		testkit.NoError(t, Mail.Send(home))
		testkit.Receive(t, "the signal", w.C)
	})
}
