package restore

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/backup/internal/rollback"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestTheStoreBeforeTheFirstAttemptIsKept(t *testing.T) {
	t.Parallel()
	const m, day = time.Minute, 24 * time.Hour
	for _, tt := range []struct {
		name   string
		pauses []time.Duration // before each restore
		undo   bool            // every second restore undoes the one before
		want   []int           // the restores whose replaced stores remain
	}{
		{"attempts and undos", []time.Duration{0, m, m, m, m, m}, true, []int{0, 4, 5}},
		{"an incident long ago", []time.Duration{0, m, m, 90 * day, m, m, m, m}, false, []int{3, 6, 7}},
		{"a weekend between attempts", []time.Duration{0, m, 3 * day, m, m, m}, false, []int{0, 2, 5}},
		{"attempts over weeks", []time.Duration{0, 5 * day, 5 * day, 5 * day, 5 * day}, false, []int{0, 3, 4}},
		{"pauses of every length", []time.Duration{0, 2 * day, 120 * m, m, m, m}, false, []int{0, 1, 2, 5}},
		{"the clock goes back", []time.Duration{0, m, -30 * m, m, m}, false, []int{0, 3, 4}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			dir, file := storeWithNewerChanges(t)
			now := day2
			withClock := func(o *testOptions) { o.Now = testkit.NewClock(now).Now }
			var made []string
			for i, pause := range tt.pauses {
				source := file
				if tt.undo && i%2 == 1 {
					source = made[i-1]
				}
				before := testkit.Must(backup.ListReplaced(dir))
				plan := testkit.Must(withLock(t, dir, source, previewRestore, withClock))
				testkit.EqualSlices(t, "stores after the plan", testkit.Must(backup.ListReplaced(dir)), before)
				now = now.Add(pause)
				done := testkit.Must(restoreInto(t, dir, source, withClock))
				testkit.EqualSlices(t, "removed", done.Removed, plan.Removed)
				made = append(made, done.Rollback)
			}
			var kept []int
			for _, s := range testkit.Must(backup.ListReplaced(dir)) {
				kept = append(kept, slices.Index(made, s.Path))
			}
			slices.Sort(kept)
			testkit.EqualSlices(t, "kept", kept, tt.want)
		})
	}
}

func TestFirstAttemptAmongOlderManifests(t *testing.T) {
	list := []backup.Manifest{{At: day2.Add(time.Minute)}, {At: day2}, {At: day2.AddDate(-1, 0, 0)}}
	testkit.Equal(t, "first attempt", firstAttempt(list, time.Hour), 1)
}

func TestListAndRemoveReplaced(t *testing.T) {
	t.Parallel()
	dir, file := storeWithNewerChanges(t)
	r := testkit.Must(restoreInto(t, dir, file, nil))
	in := func(name string) string { return filepath.Join(dir, rollback.FolderName, name) }
	newYear := func(year int) time.Time { return time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC) }
	const damaged, lost, upgrade = "relay-20220101T000000Z-unread.db", "relay-20210101T000000Z-unread.db", "before-upgrade-schema8-0a.db.age"
	for _, name := range []string{damaged, damaged + "-wal", lost + "-wal", upgrade, "identity-schema8-0a.txt", "mine.db"} {
		backuptest.WriteFile(t, in(name), []byte("12345"))
		testkit.NoError(t, os.Chtimes(in(name), newYear(2020), newYear(2020)))
	}
	list := testkit.Must(backup.ListReplaced(dir))
	testkit.EqualSlices(t, "list", list, []backup.ReplacedStore{
		{Path: r.Rollback, Kind: backup.ReplacedByRestore, At: r.At, Bytes: r.RollbackBytes + testkit.Must(os.Stat(r.Rollback+".json")).Size()},
		{Path: in(damaged), Kind: backup.ReplacedDamaged, At: newYear(2022), Bytes: 10},
		{Path: in(lost), Kind: backup.ReplacedDamaged, At: newYear(2021), Bytes: 5},
		{Path: in(upgrade), Kind: backup.ReplacedByUpgrade, At: newYear(2020), Bytes: 5},
	})
	for _, s := range list {
		testkit.NoError(t, s.Remove())
	}
	testkit.EqualSlices(t, "left", backuptest.NamesIn(t, in("")), []string{"mine.db"})
}
