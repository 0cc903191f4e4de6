package harness

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

//test:slow
func TestQuickFleetRun(t *testing.T) {
	testkit.RequireLinux(t, "the benchmark reads /proc")
	binary, cache, profiles := relayBinary(t), t.TempDir(), t.TempDir()
	figuresOf := func(t *testing.T, args ...string) map[string]float64 {
		figures := map[string]float64{}
		for _, f := range runQuickly(t, binary, append(args, "-fleet", "-fleet-cache", cache)...).Fleet {
			figures[f.Phase+": "+f.Name] = f.Value
		}
		return figures
	}
	// 20 hosts send 200 messages in a day, and 50 in the six outdated hours.
	testkit.Equal(t, "seeded messages", figuresOf(t, "-only", "seed")["seed: messages in the store"], 250)
	for name, args := range map[string][]string{"SQLite": {"-fleet-profiles", profiles}, "PostgreSQL": {"-replicas"}} {
		t.Run(name, func(t *testing.T) {
			figures := figuresOf(t, args...)
			if _, seeded := figures["seed: seeding"]; seeded {
				t.Error("the run did not use the cached store")
			}
			testkit.Equal(t, "rows swept", figures["load: rows swept"], 3*50)
			for name, least := range map[string]float64{
				"idle: peak memory": 1, "load: messages sent": 1, "restart: messages sent": 1, "restore: messages sent": 1,
				"restore: receipts pushed again": 200, "overload: messages sent": 1,
			} {
				if figures[name] < least {
					t.Errorf("%s is %g; want at least %g", name, figures[name], least)
				}
			}
		})
	}
	for _, phase := range []string{"idle", "load", "restart", "restore", "overload"} {
		files := testkit.Must(filepath.Glob(filepath.Join(profiles, "*-"+phase+".pprof")))
		if len(files) != 1 || !strings.HasPrefix(string(testkit.Must(os.ReadFile(files[0]))), "\x1f\x8b") {
			t.Errorf("got the profiles %v of the %s phase; want one gzip file", files, phase)
		}
	}
}

func TestFigureNamesAMissedTarget(t *testing.T) {
	report := Report{Fleet: []Figure{
		{Phase: "idle", Name: "relay", Value: 0.25, Unit: "cores", Limit: 0.5},
		{Phase: "load", Name: "delivery p99", Value: 1234.4, Unit: "ms", Limit: 1000},
	}}
	var out strings.Builder
	testkit.NoError(t, report.write(&out, false))
	testkit.Contains(t, "the table", out.String(), "| idle | relay | 0.25 cores | 0.5 cores: met |\n| load | delivery p99 | 1,234 ms | 1,000 ms: missed |\n")
}
