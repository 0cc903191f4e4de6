package backup

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// hourOf returns a time on a day of March 2026.
func hourOf(day, hour int) time.Time { return time.Date(2026, 3, day, hour, 0, 0, 0, time.UTC) }

// dailyFolder has the backups, numbered from 1, and keeps one of each kind and three days.
func dailyFolder(t *testing.T, backups ...Manifest) (f *Folder, paths []string) {
	f = fakeFolder(t, 1)
	f.KeepDaily, f.Free = 3, func(string) (int64, error) { return 1 << 40, nil }
	for i, b := range backups {
		paths = append(paths, f.addFake(t, int64(i+1), func(m *Manifest) {
			m.At, m.Epoch, m.StoreRestored, m.AfterRestore, m.Redacted = b.At, b.Epoch, b.StoreRestored, b.AfterRestore, b.Redacted
		}))
	}
	return f, paths
}

func TestKeepDaily(t *testing.T) {
	t.Parallel()
	restored := hourOf(2, 10)
	for _, c := range []struct {
		name    string
		backups []Manifest
		want    []int64
	}{
		{"the clock jumps forward", []Manifest{{At: hourOf(1, 1)}, {At: hourOf(2, 1)}, {At: hourOf(900, 1)}, {At: hourOf(900, 2)}}, []int64{4, 2, 1}},
		{"the clock jumps back", []Manifest{{At: hourOf(1, 1)}, {At: hourOf(2, 1)}, {At: hourOf(1, 2)}, {At: hourOf(1, 3)}}, []int64{4, 2, 1}},
		{"a future date expires", []Manifest{{At: hourOf(900, 1)}, {At: hourOf(1, 1)}, {At: hourOf(2, 1)}, {At: hourOf(3, 1)}}, []int64{4, 3, 2}},
		{"a redacted backup", []Manifest{{At: hourOf(1, 1)}, {At: hourOf(1, 2), Redacted: true}, {At: hourOf(2, 1)}}, []int64{3, 1}},
		{"a new epoch after an outage", []Manifest{{At: hourOf(1, 1), Epoch: "a"}, {At: hourOf(1, 2), Epoch: "b"}}, []int64{2}},
		{"a day with only the backup after a restore", []Manifest{{At: hourOf(1, 1)}, {At: hourOf(2, 1), AfterRestore: true}, {At: hourOf(3, 1)}, {At: hourOf(4, 1)}}, []int64{4, 3, 1}},
		{"a restore", []Manifest{
			{At: hourOf(1, 1)}, {At: hourOf(2, 8)}, {At: hourOf(2, 9)}, {At: restored, StoreRestored: restored, AfterRestore: true},
			{At: hourOf(2, 11), StoreRestored: restored}, {At: hourOf(2, 12), StoreRestored: restored}, {At: hourOf(3, 1), StoreRestored: restored},
		}, []int64{7, 6, 3, 1}},
		{"a restore by a fast clock", []Manifest{{At: hourOf(1, 1), StoreRestored: restored}, {At: hourOf(1, 2), StoreRestored: restored}}, []int64{2}},
	} {
		f, _ := dailyFolder(t, c.backups...)
		for range 2 { // the second removes nothing more
			testkit.Must(f.Prune(t.Context()))
			_, got := listed(t, f)
			testkit.EqualSlices(t, c.name, got, c.want)
		}
	}
}

func TestKeepDailyReasons(t *testing.T) {
	t.Parallel()
	f, _ := dailyFolder(t, []Manifest{
		{At: hourOf(1, 1)}, {At: hourOf(2, 1)}, {At: hourOf(2, 2)}, {At: hourOf(3, 1)}, {At: hourOf(3, 3), StoreRestored: hourOf(3, 2)}, {At: hourOf(4, 1)},
	}...)
	testkit.EqualSlices(t, "plan", describePlan(testkit.Must(f.Plan(t.Context()))), []string{
		"6 keep: newest verified",
		"5 keep: last of 2026-03-03, day 2 of 3",
		"4 keep: last of 2026-03-03 before a restore",
		"3 keep: last of 2026-03-02, day 3 of 3",
		"2 remove: older than the last 1 scheduled, and not the last of its day",
		"1 remove: older than the last 1 scheduled and the last 3 days",
	})
}

func TestDayFallsBackFromUnnoticedDamage(t *testing.T) {
	t.Parallel()
	for name, prune := range map[string]func(*Folder) ([]Decision, error){
		"by number": func(f *Folder) ([]Decision, error) { return f.PruneAfter(t.Context(), Manifest{N: 5}) },
		"for space": func(f *Folder) ([]Decision, error) { return f.evictBackups(t.Context(), spaceDeficit{12, 12}, "test") },
	} {
		f, paths := dailyFolder(t, []Manifest{{At: hourOf(1, 1)}, {At: hourOf(1, 2)}, {At: hourOf(1, 3)}, {At: hourOf(1, 4)}, {At: hourOf(2, 1)}}...)
		backuptest.WriteFile(t, paths[2], []byte("junk"))
		backuptest.WriteFile(t, paths[3], []byte("junk"))
		testkit.Must(prune(f))
		list, _ := listed(t, f)
		var good []int64
		for _, e := range countedBackups(list) {
			good = append(good, e.Receipt.N)
		}
		testkit.EqualSlices(t, name, good, []int64{5, 2})
	}
}
