package backup

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// childVar makes the test binary run as a child process. Its value is a name from children
// and the arguments, separated by newlines.
const childVar = "MBX_BACKUP_CHILD"

// children maps names to the functions that a child process can run.
var children = map[string]func(args []string) error{
	"create":              createChild,
	"limited":             limitedChild,
	"prune":               pruneChild,
	"restore":             restoreChild,
	"restore, limited":    limitedRestore,
	"restore, unfolded":   unwritableRestoreChild,
	"restore, as another": unprivilegedRestoreChild,
	"restore and measure": measuredRestore,
	"verify":              verifyChild,
	"verify and measure":  measureChild,
}

func TestMain(m *testing.M) {
	if v := os.Getenv(childVar); v != "" {
		args := strings.Split(v, "\n")
		if err := children[args[0]](args[1:]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// runChild runs the test binary as a child and reports whether it was killed. Any other
// unsuccessful exit fails the test.
func runChild(t testing.TB, args ...string) (killed bool) {
	t.Helper()
	child := exec.CommandContext(t.Context(), os.Args[0])
	child.Env = append(os.Environ(), childVar+"="+strings.Join(args, "\n"))
	out, err := child.CombinedOutput()
	var exit *exec.ExitError
	if errors.As(err, &exit) && exit.Sys().(syscall.WaitStatus).Signal() == syscall.SIGKILL {
		return true
	}
	if err != nil {
		t.Fatalf("child %q: %v: %s", args, err, out)
	}
	return false
}

// killAt returns a hook that kills this process with SIGKILL when it reaches step for the
// nth time.
func killAt(step string, n int) func(string) {
	return func(name string) {
		if name != step {
			return
		}
		if n--; n == 0 {
			_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
			time.Sleep(time.Hour) // wait to be killed; an empty select would exit with a deadlock error
		}
	}
}

// rounds returns how many times a crash test repeats.
func rounds() int {
	if n, err := strconv.Atoi(os.Getenv("MBX_TORTURE_ROUNDS")); err == nil && n > 0 {
		return n
	}
	return 2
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
