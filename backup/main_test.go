package backup

import (
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

var children = backuptest.Children{
	"create":              createChild,
	"limited":             limitedChild,
	"prune":               pruneChild,
	"restore":             restoreChild,
	"restore, staged":     stagedRestoreChild,
	"restore, limited":    limitedRestore,
	"restore, unfolded":   unwritableRestoreChild,
	"restore, as another": unprivilegedRestoreChild,
	"restore and measure": measuredRestore,
	"verify":              verifyChild,
	"verify and measure":  measureChild,
}

func TestMain(m *testing.M) {
	children.Main()
	os.Exit(m.Run())
}

// runChild runs one of children and reports whether it was killed. Any other unsuccessful exit
// fails the test.
func runChild(t testing.TB, args ...string) (killed bool) {
	t.Helper()
	_, killed = backuptest.StartChild(t, args...).Wait()
	return killed
}

// killAt returns a hook that kills this process with SIGKILL when it reaches step for the
// nth time.
func killAt(step string, n int) func(string) {
	return func(name string) {
		if name != step {
			return
		}
		n--
		if n == 0 {
			testkit.KillSelf()
		}
	}
}

// limitFileSize makes this process's writes fail beyond the given number of bytes. A full
// disk fails the same calls.
func limitFileSize(bytes string) error {
	limit, err := strconv.ParseUint(bytes, 10, 63)
	if err != nil {
		return err
	}
	signal.Ignore(syscall.SIGXFSZ) // so that the write returns an error instead
	return syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: limit, Max: limit})
}
