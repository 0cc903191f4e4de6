package backuptest

import (
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// childVar makes the test binary run as a child process. Its value is the name of a function
// and its arguments, separated by newlines.
const childVar = "MBX_BACKUP_CHILD"

// Children maps names to the functions that a child process can run.
type Children map[string]func(args []string) error

// Main runs the function that [StartChild] named and exits. In any other process it returns at
// once. Call it from TestMain.
func (c Children) Main() {
	testkit.ChildMain(childVar, func(value string) error {
		args := strings.Split(value, "\n")
		return c[args[0]](args[1:])
	})
}

// StartChild starts a copy of the test binary. args are a name in its [Children], and that
// function's arguments.
func StartChild(t testing.TB, args ...string) *testkit.Child {
	t.Helper()
	return testkit.StartChild(t, testkit.Command(childVar+"="+strings.Join(args, "\n")))
}

// SkipUnlessCrashRun skips a test that kills children at every step, in a short run and under
// the race detector.
func SkipUnlessCrashRun(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("long kill run: see make torture")
	}
	if testkit.RaceDetector {
		t.Skip("kills find no race and take minutes under the race detector: they run without it")
	}
}

// Rounds returns how many times a crash test repeats.
func Rounds() int { return positiveEnv("MBX_TORTURE_ROUNDS", 2) }

func positiveEnv(name string, fallback int) int {
	if n, err := strconv.Atoi(os.Getenv(name)); err == nil && n > 0 {
		return n
	}
	return fallback
}

// RunChild runs one of children and reports whether it was killed. Any other unsuccessful exit
// fails the test.
func RunChild(t testing.TB, args ...string) (killed bool) {
	t.Helper()
	_, killed = StartChild(t, args...).Wait()
	return killed
}

// KillAt returns a hook that kills this process with SIGKILL when it reaches step for the
// nth time.
func KillAt(step string, n int) func(string) {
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

// LimitFileSize makes this process's writes fail beyond the given number of bytes. A full
// disk fails the same calls.
func LimitFileSize(bytes string) error {
	limit, err := strconv.ParseUint(bytes, 10, 63)
	if err != nil {
		return err
	}
	signal.Ignore(syscall.SIGXFSZ) // so that the write returns an error instead
	return syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: limit, Max: limit})
}
