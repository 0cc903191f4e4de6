package backupcmd

import (
	"fmt"
	"strings"
	"testing"

	"github.com/charmbracelet/x/ansi"

	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestPlanWithManyWarningsFits(t *testing.T) {
	t.Setenv("NO_COLOR", "1")
	r := restore.Receipt{LostHosts: new(int64(900)), LostHostNames: []string{strings.Repeat("全\x1b[2J", 50)}}
	for i := range 5 {
		r.Warnings = append(r.Warnings, fmt.Sprintf("problem-%d \x1b[2J %s advice-%[1]d", i, strings.Repeat("全角 ", 150)))
	}
	var out strings.Builder
	testkit.NoError(t, printSummary(&out, describe.RestorePlanSummary(r, "prod", false), minPlanLines))
	got := out.String()
	testkit.Equal(t, "lines", strings.Count(got, "\n"), minPlanLines)
	for line := range strings.Lines(got) {
		if ansi.StringWidth(line) > 80 || strings.Contains(line, "\x1b") {
			t.Errorf("got %q; want at most 80 cells of plain text", line)
		}
	}
	for i := range r.Warnings {
		testkit.Contains(t, "the plan", got, fmt.Sprint("problem-", i))
		testkit.Contains(t, "the plan", got, fmt.Sprint("advice-", i))
	}
	testkit.Contains(t, "the plan", got, "add --details")
}
