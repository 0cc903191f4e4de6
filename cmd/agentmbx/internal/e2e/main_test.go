package e2e

// Between them, the tests and scripts of the kind smoke use every group of commands.
//test:package slow race

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/buildinfo"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestMain(m *testing.M) {
	testscript.Main(suite{m}, map[string]func(){"agentmbx": func() {
		buildinfo.SetVersion("")
		os.Exit(runCheckedMain(os.Args[1:]))
	}})
}

// suite removes the program that the tests built, because testscript.Main never returns.
type suite struct{ *testing.M }

func (s suite) Run() int {
	defer testkit.RemoveProgram()
	return s.M.Run()
}

// TestScripts runs the scripts in testdata/script against the real Main, in separate
// processes. Scripts can use `exits CODE COMMAND...`, the commands defined in
// *_script_test.go, and the condition [race], which is true under the race detector. A script also fails
// if [wordingCheck] finds a fault in the output of any of its commands.
//
//test:gate
func TestScripts(t *testing.T) {
	t.Parallel()
	testscript.Run(t, testscript.Params{
		Files: selectedScripts(t),
		Condition: func(cond string) (bool, error) {
			if cond != "race" {
				return false, fmt.Errorf("unknown condition %s", cond)
			}
			return testkit.RaceDetector, nil
		},
		// Pass on the Go runtime's settings, which a script's environment would otherwise lack.
		Setup: func(env *testscript.Env) error {
			for _, name := range []string{"GORACE", "GOGC", "GOMAXPROCS"} {
				env.Setenv(name, os.Getenv(name))
			}
			env.Setenv(checkPublicURL, "false")
			env.Vars = append(env.Vars, testkit.DistantSchedules()...)
			env.Setenv("future_year", strconv.Itoa(time.Now().Year()+10))
			env.Values[testKey{}] = env.T()
			env.Setenv("port", quietPort(t)) // for a process that restarts
			collectWordingFaults(env)
			return nil
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"exits": exits, "same-exit": sameExit, "start": startScript, "end": endScript, "until": untilScript, "capture": captureScript,
			"mail": mailScript, "flood": floodScript, "malformed": malformedScript, "fetch": fetchScript, "accept": acceptScript, "scrape": scrapeScript,
			"hook": hookScript, "hook-status": hookStatusScript, "hook-received": hookReceivedScript, "utf16": utf16Script,
			"certificate": certificateScript, "get": getScript, "become": becomeScript, "expire": expireScript,
		},
	})
}

// selectedScripts returns the scripts that .ci/testrun has not left out because of their kinds.
func selectedScripts(t *testing.T) []string {
	skipped := strings.Fields(os.Getenv("MBX_TEST_SKIP_SCRIPTS"))
	files := slices.DeleteFunc(testkit.Must(filepath.Glob("testdata/script/*.txtar")), func(file string) bool {
		return slices.Contains(skipped, strings.TrimSuffix(filepath.Base(file), ".txtar"))
	})
	if len(files) == 0 {
		t.Skip("no script is of the selected kinds")
	}
	return files
}

type testKey struct{}

// testOf returns the subtest that runs a script.
func testOf(ts *testscript.TestScript) testing.TB { return ts.Value(testKey{}).(testing.TB) }

// sameExit is exits for a command's dry run, and then for the command itself.
func sameExit(ts *testscript.TestScript, neg bool, args []string) {
	exits(ts, neg, append(slices.Clone(args), "--dry-run"))
	exits(ts, neg, args)
}

func exits(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: exits CODE COMMAND [ARG...]")
	}
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	got := 0
	var exit *exec.ExitError
	if err := ts.Exec(args[1], args[2:]...); errors.As(err, &exit) {
		got = exit.ExitCode()
	} else if err != nil {
		ts.Fatalf("%v", err)
	}
	if got != want {
		ts.Fatalf("got exit code %d; want %d", got, want)
	}
}
