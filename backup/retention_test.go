package backup

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestGeneratedRetention(t *testing.T) {
	t.Parallel()
	for seed := range uint64(40) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			f, shareUnscheduled := fakeFolder(t, 1+random.IntN(4)), random.Float64()
			f.Free = func(string) (int64, error) { return 1 << 40, nil }
			if seed >= 20 {
				f.KeepDaily = 1 + random.IntN(5)
			}
			f.Zone = time.FixedZone("", (random.IntN(25)-12)*3600)
			history, at := backuptest.History{KeepDaily: f.KeepDaily}, backuptest.Day0.In(f.Zone)
			for n := int64(1); n <= 16; n++ {
				unscheduled := random.Float64() < shareUnscheduled
				at = at.Add([]time.Duration{1, 1, 5, 9, 13, 1000}[random.IntN(6)] * time.Hour)
				f.addFake(t, n, func(m *Manifest) { m.At, m.Unscheduled = at.UTC(), unscheduled })
				history.Add(n, at, unscheduled)
				f.KeepAll = random.IntN(3) == 0
				_, want := listed(t, f)
				if !f.KeepAll {
					want = history.Kept(f.Keep)
				}
				for _, d := range testkit.Must(f.Prune(t.Context())) {
					_, err := os.Stat(d.Path)
					testkit.Equal(t, d.Path+" is reported as removed", d.Remove, err != nil)
				}
				list, got := listed(t, f)
				testkit.EqualSlices(t, fmt.Sprintf("keep %d of %+v", f.Keep, history), got, want)
				checkEvictionOrder(t, f, list, history, random.IntN(len(list)))
			}
		})
	}
}

// checkEvictionOrder checks which backups of list go if the space of count of them is needed.
func checkEvictionOrder(t *testing.T, f *Folder, list []Entry, history backuptest.History, count int) {
	t.Helper()
	daily := history.Daily()
	others := slices.DeleteFunc(slices.Concat(history.Unscheduled, history.Scheduled), func(n int64) bool { return slices.Contains(daily, n) })
	want := slices.DeleteFunc(slices.Concat(others, daily), func(n int64) bool {
		return !slices.ContainsFunc(list[1:], func(e Entry) bool { return e.Receipt.N == n })
	})
	missing := int64(count) * list[0].size
	var got []int64
	for _, e := range f.pickForEviction(list, spaceDeficit{missing, missing}) {
		got = append(got, e.Receipt.N)
	}
	testkit.EqualSlices(t, "removed for space", got, want[:count])
}

func TestRetentionRemaining(t *testing.T) {
	scheduled, unscheduled := Manifest{}, Manifest{Unscheduled: true}
	rule := Retention{Keep: 5}
	for _, newer := range []Manifest{unscheduled, scheduled, unscheduled} {
		rule.Count(newer)
	}
	testkit.Equal(t, "scheduled", rule.Remaining(scheduled, true), 4)
	testkit.Equal(t, "unscheduled", rule.Remaining(unscheduled, true), 4)
	testkit.Equal(t, "scheduled, with the schedule off", rule.Remaining(scheduled, false), 0)
	testkit.Equal(t, "unscheduled, with the schedule off", rule.Remaining(unscheduled, false), 3)
}

func TestFailedBackupNamesWhatItRemoved(t *testing.T) {
	s, f := backuptest.OpenFixedStore(t, t.TempDir()), volume(t, 2, 4*mib, 40*mib)
	before, _ := listed(t, f)
	f.onStep = func(step string) {
		if step == "copy" {
			testkit.NoError(t, os.RemoveAll(f.Dir))
		}
	}
	_, err := f.Create(t.Context(), s, "", nil)
	testkit.Contains(t, "the error", fmt.Sprint(err), "removed "+filepath.Base(before[1].Path))
}
