package tui

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
)

func TestOverviewShowsWhetherMailMoves(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	sender, target := r.enrol("sender"), r.enrol("target")
	r.showTab(atOverview).sees("Mail, last hour", "nothing is queued")
	r.sendMany(sender, target, 5)
	_, last := r.pull(target, 0)
	r.ack(target, last-2)
	r.advance(time.Second).inOrder("in", "▇       5", "out", "       3", "2 queued, the oldest for 1s")
}

// withoutStats is a relay whose history cannot be read.
type withoutStats struct{ *service.Local }

func (withoutStats) Stats(context.Context, admin.StatsFilter) (relay.StatsReport, error) {
	return relay.StatsReport{}, errors.New("damaged page")
}

func TestOverviewWithoutHistory(t *testing.T) {
	t.Parallel()
	newDriver(t, withoutStats{newRealRelay(t).local}).press("1").sees("Mail, last 10 minutes", "no history: damaged page", "Recovery")
}

// An earlier success never hides that the relay may not be recoverable now.
func TestOverviewShowsWhetherRecoveryWorks(t *testing.T) {
	t.Parallel()
	has := func(id string) func(*fakeService) {
		return func(f *fakeService) { f.overview.Conditions = []admin.Condition{{ID: id}} }
	}
	for want, change := range map[string]func(*fakeService){
		"drill passed 1m00s ago in 1.42s":  func(*fakeService) {},
		"drill ✗ failed 1m00s ago":         func(f *fakeService) { f.overview.Drill.Passed = false },
		"drill hash only":                  func(f *fakeService) { f.overview.Drill.Source = drill.FromOffsiteHash },
		"drill ✗ failed 0s ago":            func(f *fakeService) { f.jobs[3].Last = &jobs.Run{StartedAt: clock, Outcome: store.OutcomeFailed} },
		"drill overdue; passed":            has("drill-overdue"),
		"backups ✓✓✓✓✓✓✗ 12h00m ago":       func(f *fakeService) { f.runs[2].Outcome = store.OutcomeFailed },
		"✓ one is damaged; 1":              has("backup-bad"),
		"off-site revocations lag; 12h00m": has("bucket-lag"),
		"off-site mail not copied; 12h00m": has("bucket-mail-failing"),
		"off-site ✗ access denied":         func(f *fakeService) { f.overview.Offsite.Error = "access denied" },
		"off-site none: set MBX_BACKUP":    func(f *fakeService) { f.overview.Offsite, f.overview.Setup = nil, &admin.Setup{} },
		"FULL: 1.0 MiB free":               func(f *fakeService) { f.overview.Store = store.Size{Free: 1 << 20, Disk: 1 << 30, Low: true} },
	} {
		f := newHealthyService()
		f.overview.Drill, f.overview.Offsite = new(drillFixture(true)), &admin.OffsiteStatus{CheckedAt: clock, Backup: &f.backups[0]}
		change(f)
		newDriver(t, f).press("1").reads(want)
	}
}

func TestOverviewShowsTheLagOfWaitingMail(t *testing.T) {
	t.Parallel()
	for want, mail := range map[string]admin.OffsiteMailStatus{
		"mail up to date": {On: true, Through: clock},
		"mail 42s behind": {On: true, Lag: 42},
		"mail not copied": {},
	} {
		f := newHealthyService()
		f.overview.Offsite, f.overview.Forecast = &admin.OffsiteStatus{CheckedAt: clock, Mail: &mail}, &admin.Forecast{Store: 1 << 30}
		s := newDriver(t, f).press("1").sees(want, "grows to 1.0 GiB")
		s.resize(160, 45)
		s.reads("bucket waiting " + want)
	}
}

func TestOverviewLeadsToTheNextStep(t *testing.T) {
	t.Parallel()
	r := newRealRelayWith(t, func(o *relay.Options) { o.RequireApproval = true }, func(o *service.Options) {
		servicetest.ProcessOf(o).OnSetup = func() admin.Setup { return admin.Setup{} }
	})
	r.tryEnrol(seededHost("studio"))
	r.press("1").sees("▸ • 1 host waits for approval", "3 Hosts (1)", "nobody is notified").press("enter").sees("a approves a host").press("a", "enter", "y", "esc")
	r.sees("✓ no alarms").lacks("approval").lacks("(1)")
}
