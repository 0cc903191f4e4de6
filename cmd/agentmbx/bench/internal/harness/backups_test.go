package harness

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

//test:slow
func TestQuickBackupRun(t *testing.T) {
	testkit.RequireLinux(t, "the benchmark reads /proc")
	binary := relayBinary(t)
	report := runQuickly(t, binary, "-backups", "-other", binary)
	measured := map[string]int{}
	for _, row := range report.Backups {
		if row.Seconds > 0 {
			measured[row.Program]++
		}
	}
	testkit.Equal(t, "operations of this build", measured["this build"], 6)
	testkit.Equal(t, "operations of the other", measured[filepath.Base(binary)], 6)
	if _, err := exec.LookPath(sqliteCLI); err != nil {
		testkit.Contains(t, "notes", strings.Join(report.Notes, "\n"), "sqlite3 was not measured")
	} else {
		testkit.Equal(t, "operations of sqlite3", measured[sqliteCLI], 3)
	}
}

func TestBackupTargetsApplyToTheRelease(t *testing.T) {
	took := func(wall, cpu time.Duration) cost { return cost{wall: wall * time.Second, cpu: cpu * time.Second} }
	report := Report{Rounds: 1, Backups: summariseBackups([]*backupProgram{
		{name: "this build", rounds: []costs{{opDrill: took(12, 8), opVerify: took(2, 3)}}},
		{name: "release", rounds: []costs{{opDrill: took(10, 10), opVerify: took(4, 4)}}},
		{name: sqliteCLI, rounds: []costs{{opVerify: took(1, 1)}}},
	})}
	var out strings.Builder
	testkit.NoError(t, report.write(&out, false))
	testkit.Contains(t, "the table", out.String(), `
| Drill | this build | 12.00 | 8.00 |  |  |  |  |
|  | release | 10.00 | 10.00 |  | 1.20 | 0.80 | 1.1: missed |
| Verify | this build | 2.00 | 3.00 |  |  |  |  |
|  | release | 4.00 | 4.00 |  | 0.50 | 0.75 | 1.1: met |
|  | sqlite3 | 1.00 | 1.00 |  | 2.00 | 3.00 |  |
`)
}
