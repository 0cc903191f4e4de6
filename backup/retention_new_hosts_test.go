package backup

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestBackupForNewHostsIsTheFirstToMakeSpace(t *testing.T) {
	t.Parallel()
	f := fakeFolder(t, 7)
	f.addFake(t, 1, func(*Manifest) {})
	f.addFake(t, 2, func(*Manifest) {})
	f.addFake(t, 3, func(m *Manifest) { m.Unscheduled, m.NewHosts = true, true })
	list, _ := listed(t, f)
	var order []int64
	for _, e := range f.evictionOrder(list) {
		order = append(order, e.Receipt.N)
	}
	testkit.EqualSlices(t, "order of removal", order, []int64{3, 1})
	testkit.Equal(t, "removable if it is the only backup", len(f.evictionOrder(list[:1])), 0)
}

func TestBackupForNewHostsOutlastsARestore(t *testing.T) {
	t.Parallel()
	forHosts := Manifest{At: backuptest.Day0, Unscheduled: true, NewHosts: true}
	restored := backuptest.Day0.Add(time.Hour)
	rule := Retention{Keep: 1}
	rule.Count(Manifest{At: restored, Unscheduled: true, AfterRestore: true, StoreRestored: restored})
	expired, _ := rule.Decide(forHosts)
	testkit.Equal(t, "expired after the restore", expired, false)
	rule.Count(Manifest{At: restored, StoreRestored: restored})
	expired, _ = rule.Decide(forHosts)
	testkit.Equal(t, "expired after Keep scheduled backups", expired, true)
}
