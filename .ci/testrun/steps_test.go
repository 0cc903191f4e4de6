package main

import (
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

// runSteps runs a copy of .ci/run. Its commands only log their arguments, and fail if those
// match the pattern failing.
func runSteps(t *testing.T, failing string, wantCode int, steps ...string) (commands, summary string) {
	t.Helper()
	script, err := os.ReadFile("../run")
	check(t, err)
	command := "#!/bin/sh\necho \"$*\" >>commands\necho \"$*\" | grep -qE '" + failing + "' || exit 0\n" + failTest
	root := newTree(t, map[string]string{
		".ci/run": string(script), ".ci/services/minio/run": "", "commands": "",
		".ci/integration": command, "path/make": command, "path/go": command,
	})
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
	_, summary := runSteps(t, "nothing", 0)
	steps := strings.Count(summary, " ok ")
	commands, summary := runSteps(t, "SUITES=replicas|^fuzz|^powercut", 1)
	wantText(t, summary, "replicas FAILED", "fuzz FAILED", "powercut FAILED", "test ok", "audit ok")
	if got := strings.Count(commands, "\n"); got != steps {
		t.Errorf("got %d commands; want %d:\n%s", got, steps, commands)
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
