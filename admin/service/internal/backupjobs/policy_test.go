package backupjobs

import (
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestMostKept(t *testing.T) {
	for _, c := range []struct {
		spec                  string
		keep, keepDaily, want int
	}{
		{"@hourly", 24, 0, 24},
		{"@hourly", 24, 30, 53},
		{"@hourly", 25, 30, 53},
		{"@hourly", 100, 2, 100},
		{"@every 6h", 8, 7, 13},
		{"CRON_TZ=Asia/Tokyo 0 8,10 * * *", 2, 7, 8},
		{"@daily", 7, 30, 30},
		{"@weekly", 7, 3, 7},
		{"", 7, 30, 30},
	} {
		m := New(Options{BackupSchedule: c.spec, Started: time.Date(2026, 6, 1, 12, 0, 0, 0, time.UTC), Folder: &backup.Folder{Keep: c.keep, KeepDaily: c.keepDaily}})
		testkit.Equal(t, fmt.Sprint(c), m.Policy().MostKept, c.want)
	}
}
