package e2e

import (
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// Every command pays for package initialisation. Bytes measure it without a clock.
//
//test:smoke
func TestPackageInitAllocatesLittle(t *testing.T) {
	t.Parallel()
	const limit = 400 << 10
	cmd := exec.CommandContext(t.Context(), testkit.Program(t), "version")
	cmd.Env = []string{"GODEBUG=inittrace=1"}
	trace, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, trace)
	}
	ownPackage := regexp.MustCompile(`init github\.com/agentmbx/.* (\d+) bytes`)
	var total int
	var lines []string
	for _, match := range ownPackage.FindAllStringSubmatch(string(trace), -1) {
		n, err := strconv.Atoi(match[1])
		if err != nil {
			t.Fatal(err)
		}
		total += n
		lines = append(lines, match[0])
	}
	if total == 0 || total > limit {
		t.Errorf("got %d bytes; want 1 to %d: use lazyregexp or sync.OnceValue for costly variables\n%s", total, limit, strings.Join(lines, "\n"))
	}
}
