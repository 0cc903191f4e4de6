package main

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// failTest is a script that fails like a test whose cleanup prints a server's log.
const failTest = `echo '    a_test.go:1: wrong value'
yes '        server log' | head -n 100
echo '--- FAIL: TestA'
exit 1
`

// newCheckout returns a tree with a copy of .ci/run. Its commands only log their arguments, and
// fail if those match the pattern failing. Its git reports the contents of the file changes.
func newCheckout(t *testing.T, failing string) (root string) {
	t.Helper()
	script, err := os.ReadFile("../run")
	check(t, err)
	command := "#!/bin/sh\necho \"$*\" >>commands\necho \"$*\" | grep -qE '" + failing + "' || exit 0\n" + failTest
	return newTree(t, map[string]string{
		".ci/run": string(script), ".ci/services/minio/run": "", "commands": "", "changes": "",
		".ci/integration": command, "path/make": command, "path/go": command,
		"path/git": "#!/bin/sh\nif [ $1 = status ]; then cat changes; else echo c0ffee; fi\n",
	})
}

func runSteps(t *testing.T, failing string, wantCode int, steps ...string) (commands, summary string) {
	t.Helper()
	return runStepsIn(t, newCheckout(t, failing), wantCode, steps...)
}

func runStepsIn(t *testing.T, root string, wantCode int, steps ...string) (commands, summary string) {
	t.Helper()
	cmd := exec.Command("bash", append([]string{filepath.Join(root, ".ci/run")}, steps...)...)
	cmd.Env = []string{"PATH=" + filepath.Join(root, "path") + ":" + os.Getenv("PATH")}
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != wantCode {
		t.Fatalf("got %v; want exit code %d:\n%s", err, wantCode, out)
	}
	log, err := os.ReadFile(filepath.Join(root, "commands"))
	check(t, err)
	_, summary, _ = strings.Cut(string(out), "==> summary")
	return string(log), strings.Join(strings.Fields(summary), " ")
}

func TestEveryStepRunsOnceDespiteFailures(t *testing.T) {
	for _, tt := range []struct {
		args    []string
		failing string
		want    []string
	}{
		{nil, "^race-tests|^powercut", []string{"gate-race FAILED", "gate-powercut FAILED", "gate-test ok", "gate-compat ok"}},
		{[]string{"full"}, "SUITES=replicas|^fuzz|^powercut", []string{"replicas FAILED", "fuzz FAILED", " powercut FAILED", " test ok", "audit ok"}},
	} {
		_, summary := runSteps(t, "nothing", 0, tt.args...)
		steps := strings.Count(summary, " ok ")
		commands, summary := runSteps(t, tt.failing, 1, tt.args...)
		wantText(t, summary, tt.want...)
		if got := strings.Count(commands, "\n"); got != steps {
			t.Errorf("%q: got %d commands; want %d:\n%s", tt.args, got, steps, commands)
		}
	}
}

// The audit finds a missing test, but not a missing check of another sort.
func TestFullRunHasEveryCheck(t *testing.T) {
	commands, summary := runSteps(t, "nothing", 0, "full")
	const steps = "services gofmt rules vet staticcheck deadcode build api compile realclock-test upgrade replicas realclock-race " +
		"macos package dockerfile fuzz install alerts race integration test race-program compat powercut bench audit"
	for step := range strings.FieldsSeq(steps) {
		wantText(t, summary, "==> "+step+" ok ")
	}
	if strings.Contains(commands, "gate") {
		t.Errorf("got a selection of the gate in the full run:\n%s", commands)
	}
	if commands, _ = runSteps(t, "nothing", 0, "full", "alerts"); commands != "alerts\n" {
		t.Errorf("got %q for one step of the full run; want only that step", commands)
	}
}

func TestOnlyAWholeFullRunAllowsARelease(t *testing.T) {
	for _, tt := range []struct {
		name, failing, changes string
		args                   []string
		code                   int
		want                   string
	}{
		{"passed", "nothing", "", []string{"full"}, 0, "c0ffee\n"},
		{"failed", "^fuzz", "", []string{"full"}, 1, ""},
		{"changed tree", "nothing", " M go.mod", []string{"full"}, 0, ""},
		{"chosen steps", "nothing", "", []string{"full", "audit"}, 0, ""},
		{"gate", "nothing", "", nil, 0, ""},
	} {
		root := newCheckout(t, tt.failing)
		check(t, os.WriteFile(filepath.Join(root, "changes"), []byte(tt.changes), 0o600))
		runStepsIn(t, root, tt.code, tt.args...)
		record, err := os.ReadFile(filepath.Join(root, "bin/ci-full-passed"))
		if !errors.Is(err, fs.ErrNotExist) {
			check(t, err)
		}
		if string(record) != tt.want {
			t.Errorf("%s: got the record %q; want %q", tt.name, record, tt.want)
		}
	}
}

func TestSummaryHasTheMessagesOfFailedTests(t *testing.T) {
	_, summary := runSteps(t, "^compat", 1, "compat")
	wantText(t, summary, "a_test.go:1: wrong value --- FAIL: TestA")
}

func TestLintAndAPIFailuresEndTheRun(t *testing.T) {
	for _, failing := range []string{"^fmt", "KINDS=api"} {
		commands, _ := runSteps(t, failing, 1)
		wantText(t, commands, "staticcheck", "KINDS=api")
		if strings.Contains(commands, "SIZE=full") {
			t.Errorf("%s: got tests:\n%s", failing, commands)
		}
	}
}

func TestAStepLeavesTestsOnlyToStepsThatRun(t *testing.T) {
	commands, _ := runSteps(t, "nothing", 0, "test")
	wantText(t, commands, "test SIZE=full KINDS=!realclock\n")
	commands, _ = runSteps(t, "nothing", 0, "test", "race")
	wantText(t, commands, "test SIZE=full KINDS=!realclock && !(race ")
	if commands, _ = runSteps(t, "nothing", 2, "test", "tset"); commands != "" {
		t.Errorf("got %q after an unknown step; want no command", commands)
	}
}
