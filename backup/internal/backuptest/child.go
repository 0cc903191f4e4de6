package backuptest

import (
	"os"
	"strconv"
	"strings"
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

// BenchMiB returns the size of a benchmark's store.
func BenchMiB() int { return positiveEnv("MBX_BENCH_MIB", 64) }

func positiveEnv(name string, fallback int) int {
	if n, err := strconv.Atoi(os.Getenv(name)); err == nil && n > 0 {
		return n
	}
	return fallback
}

// PeakMemoryKiB returns this process's peak resident memory, or 0 if the system does not
// report it. Only Linux does.
func PeakMemoryKiB() int {
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return 0
	}
	for line := range strings.Lines(string(status)) {
		if fields := strings.Fields(line); len(fields) > 1 && fields[0] == "VmHWM:" {
			return testkit.Must(strconv.Atoi(fields[1]))
		}
	}
	return 0
}
