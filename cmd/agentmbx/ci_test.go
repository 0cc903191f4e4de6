package main

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// Each step of .ci/run must have a limit that timeout(1) accepts, and the whole run must
// end within 85 minutes.
func TestCILimits(t *testing.T) {
	t.Parallel()
	b, err := os.ReadFile("../../.ci/run")
	if err != nil {
		t.Fatal(err)
	}
	text := string(b)
	total, err := strconv.Atoi(regexp.MustCompile(`(?m)^total=(.*)$`).FindStringSubmatch(text)[1])
	if err != nil || total > 85*60 {
		t.Fatalf("got a total of %d s, %v; want at most %d s", total, err, 85*60)
	}
	call := regexp.MustCompile(`^\s*step ("[^"]*"|\S+) (\S+) \S`)
	steps := 0
	for line := range strings.Lines(text) {
		m := call.FindStringSubmatch(line)
		if m == nil {
			continue
		}
		n, err := strconv.Atoi(m[2])
		if err != nil || n < 1 || n > total {
			t.Errorf("step %s: got the limit %q; want whole seconds, %d at most", m[1], m[2], total)
		}
		steps++
	}
	if steps < 11 {
		t.Errorf("got %d steps; want at least 11", steps)
	}

	// The total limit applies even if a step's own limit is longer.
	step := regexp.MustCompile(`(?ms)^step\(\) \{.*?^\}`).FindString(text)
	for left, want := range map[int]string{1: "exit status 124", 0: "exit status 1"} {
		if _, err := exec.LookPath("timeout"); err != nil {
			t.Skip("no timeout(1) here")
		}
		script := fmt.Sprintf("set -e\n%s\ntotal=$((SECONDS + %d))\nstep late 60 sleep 60", step, left)
		if err := exec.Command("bash", "-c", script).Run(); err == nil || err.Error() != want {
			t.Errorf("a step with %d s left: got %v; want %s", left, err, want)
		}
	}
}
