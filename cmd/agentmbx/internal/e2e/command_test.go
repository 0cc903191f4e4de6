package e2e

import (
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// plainProgram returns a command that runs agentmbx with env added to the environment.
func plainProgram(t testing.TB, env []string, args ...string) *exec.Cmd {
	t.Helper()
	cmd := exec.Command(testkit.Program(t), args...)
	cmd.Env = slices.Concat(os.Environ(), []string{checkPublicURL + "=false"}, schedulesFor(args), env)
	return cmd
}

// schedulesFor returns the variables that keep a relay's scheduled jobs out of a test. Other
// commands get none, because relay init would save them.
func schedulesFor(args []string) []string {
	if !slices.Contains(args, "serve") {
		return nil
	}
	return testkit.DistantSchedules()
}

// checkPublicURL is off unless a test sets it, because most public URLs are not on loopback.
const checkPublicURL = "MBX_RELAY_CHECK_PUBLIC_URL"

// openMetrics lets a test scrape a relay's own port.
const openMetrics = "MBX_METRICS=open"

// The schedules of a relay whose test sets none.
var backupSchedule, drillSchedule = testkit.DistantCron()

var highRateLimits = []string{"MBX_RELAY_LIMIT_PUSHES_PER_MINUTE=1000000", "MBX_RELAY_LIMIT_ENROL_PER_MINUTE=1000000"}

// program is like plainProgram, with rate limits that no test reaches.
func program(t testing.TB, args ...string) *exec.Cmd {
	t.Helper()
	return plainProgram(t, highRateLimits, args...)
}

// programIn is like program, in the network namespace netns if that is not empty.
func programIn(t testing.TB, netns string, args ...string) *exec.Cmd {
	t.Helper()
	cmd := program(t, args...)
	if netns == "" {
		return cmd
	}
	wrapped := exec.Command("ip", append([]string{"netns", "exec", netns}, cmd.Args...)...)
	wrapped.Env = cmd.Env
	return wrapped
}

// runMain is cli.Main without the notices of slow steps. A script that tests one sets
// KEEP_NOTICE to a part of its text.
func runMain(args []string, in io.Reader, out, errw io.Writer) int {
	return cli.Main(cmdutil.SignalContext(), args, in, out, noticeFilter{errw, os.Getenv("KEEP_NOTICE")})
}

// noticeFilter drops each write that is only a notice of a slow step, unless it contains keep.
type noticeFilter struct {
	out  io.Writer
	keep string
}

func (f noticeFilter) Write(p []byte) (int, error) {
	text := string(p)
	if testkit.WithoutSlowNotices(text) != "" || f.keep != "" && strings.Contains(text, f.keep) {
		return f.out.Write(p)
	}
	return len(p), nil
}

// commandResult is what a command printed, apart from notices of slow steps, and its exit code.
type commandResult struct {
	out, errw string
	code      int
}

// runToEnd runs cmd and waits for it to exit.
func runToEnd(t testing.TB, cmd *exec.Cmd) commandResult {
	t.Helper()
	var out, errw strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &errw
	err := cmd.Run()
	if _, exited := errors.AsType[*exec.ExitError](err); !exited {
		testkit.NoError(t, err)
	}
	return commandResult{out.String(), testkit.WithoutSlowNotices(errw.String()), cmd.ProcessState.ExitCode()}
}

// runProgram runs program with env added to its environment.
func runProgram(t testing.TB, env []string, args ...string) commandResult {
	t.Helper()
	return runToEnd(t, plainProgram(t, slices.Concat(highRateLimits, env), args...))
}

// command runs plainProgram, and returns its exit code and output.
func command(t testing.TB, env []string, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	r := runToEnd(t, plainProgram(t, env, args...))
	return r.code, r.out, r.errw
}

// runOnStore is like command, for the store in dir.
func runOnStore(t testing.TB, dir string, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	return command(t, nil, append(args, "--store-dir", dir)...)
}

// want ends the test unless the command exited with code and printed wantText.
func (r commandResult) want(t testing.TB, code int, wantText string) {
	t.Helper()
	if r.code != code || !strings.Contains(r.out+r.errw, wantText) {
		t.Fatalf("got exit code %d and\n%s%s\nwant %d and %q", r.code, r.out, r.errw, code, wantText)
	}
}

func decode[T any](t testing.TB, got commandResult) (v T) {
	t.Helper()
	if err := json.Unmarshal([]byte(got.out), &v); err != nil {
		t.Fatalf("exit code %d: %v\n%s%s", got.code, err, got.out, got.errw)
	}
	return v
}

func wantSubstrings(t testing.TB, got string, want ...string) {
	t.Helper()
	for _, text := range want {
		testkit.Contains(t, "the output", got, text)
	}
}

func readFile(t testing.TB, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	testkit.NoError(t, err)
	return string(b)
}

func writeFile(t testing.TB, path, text string) {
	t.Helper()
	testkit.NoError(t, os.WriteFile(path, []byte(text), 0o600))
}
