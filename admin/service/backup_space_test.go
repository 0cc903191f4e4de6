package service_test

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// tightRig has two backups on a device that refuses mail below 32 MiB, and removes backups below 64.
type tightRig struct {
	*rig
	free, measured atomic.Int64
}

type countedDevice struct {
	smallDevice
	measured *atomic.Int64
}

func (d countedDevice) Size(ctx context.Context) (store.Size, error) {
	d.measured.Add(1)
	return d.smallDevice.Size(ctx)
}

func newTightRig(t *testing.T, more ...func(*service.Options)) *tightRig {
	r := new(tightRig)
	r.free.Store(1 << 30)
	r.rig = newRig(t, append(more, withoutSchedules, func(o *service.Options) {
		o.Store = countedDevice{smallDevice{o.Store, &r.free}, &r.measured}
		o.Backups.Free = func(string) (int64, error) { return r.free.Load(), nil }
	})...)
	r.MustRunJob(admin.JobBackup, nil)
	r.MustRunJob(admin.JobBackup, nil)
	return r
}

// wantBothKept lets the space guard measure the device several times.
func (r *tightRig) wantBothKept() {
	r.T.Helper()
	enough := r.measured.Load() + 6
	testkit.WaitUntil(r.T, "the guard has run", func() bool { return r.measured.Load() >= enough })
	testkit.Equal(r.T, "backups", r.backupKinds(false), "uu")
}

// backUpAfterRestore requests a backup as a restore does, calls schedule, and waits for the run.
func (r *rig) backUpAfterRestore(schedule func()) (run jobs.Run) {
	r.Clock.Advance(time.Minute)
	r.Update(func(tx store.Tx) error { return jobs.MarkDue(tx, admin.JobBackup, "a restore") })
	schedule()
	testkit.WaitUntil(r.T, "the backup ends", func() bool {
		run = *testkit.Must(r.Status(r.T.Context())).Job(admin.JobBackup).Last
		return run.StartedAt.Equal(r.Now())
	})
	return run
}

func TestDrillRemovesNoBackup(t *testing.T) {
	t.Parallel()
	r := newTightRig(t)
	r.free.Store(50 << 20)
	r.MustRunJob(admin.JobDrill, nil)
	testkit.Equal(t, "backups", r.backupKinds(false), "uu")
}

type emptyPlan struct{ service.RestorePlan }

func (emptyPlan) Preview() restore.Receipt { return restore.Receipt{} }
func (emptyPlan) Discard()                 {}

func TestPlanGivesWayToMailBeforeABackupDoes(t *testing.T) {
	t.Parallel()
	r := newTightRig(t, func(o *service.Options) {
		servicetest.ProcessOf(o).Has.Restores = new(service.Restores)
		servicetest.ProcessOf(o).OnPlanRestore = func(context.Context, string, admin.RestoreAction, func(string, int64, int64)) (service.RestorePlan, error) {
			return emptyPlan{}, nil
		}
	})
	state := testkit.Must(r.PlanRestore(t.Context(), admin.RestoreAction{Action: admin.Action{Actor: "test"}, File: "/backup.db"}))
	awaitPhase := func(phase string) {
		testkit.WaitUntil(t, "the restore is "+phase, func() bool {
			state = testkit.Must(r.RestoreState(t.Context(), state.ID))
			return state.Phase == phase
		})
	}
	awaitPhase(admin.RestorePlanned)
	r.free.Store(50 << 20)
	r.RunScheduler()
	r.wantBothKept()

	r.free.Store(30 << 20)
	awaitPhase(admin.RestoreFailed)
	testkit.Contains(t, "error", state.Error, "to leave disk space for mail")
	r.free.Store(50 << 20)
	testkit.WaitUntil(t, "a backup makes way for mail", func() bool { return len(r.logged("backup-prune")) > 0 })
}

func TestRestoreOnATightVolumeRemovesNoBackup(t *testing.T) {
	t.Parallel()
	r := newTightRig(t)
	copied := filepath.Join(r.Dir, sqlite.UpgradeCopyPrefix+"1.db")
	testkit.NoError(t, os.MkdirAll(filepath.Dir(copied), 0o700), os.WriteFile(copied, make([]byte, 100), 0o600))
	r.free.Store(50 << 20)
	run := r.backUpAfterRestore(func() { r.RunScheduler() })
	const note = "use 100 B: remove them with agentmbx relay backups prune --replaced"
	testkit.Equal(t, "outcome", run.Outcome, store.OutcomeFailed)
	testkit.Contains(t, "error", run.Detail, note)
	r.wantBothKept()
	testkit.Contains(t, "shortfall", r.MustRunJob(admin.JobBackup, nil).Detail, note)
}

func TestOnlyMailRemovesABackupAfterARestoreFillsTheDisk(t *testing.T) {
	t.Parallel()
	r := newTightRig(t)
	r.free.Store(32<<20 - 1)
	r.backUpAfterRestore(func() { r.RunScheduler() })
	r.wantBothKept()

	h := wiretest.NewHost("desk")
	testkit.NoError(t, r.Enrol(h, h.Name))
	id, sealed := h.Envelope(h, "subject", "body")
	to := []wire.PushTarget{{Key: h.Pub(), KeyOK: true, Wire: sealed, WireOK: true}}
	testkit.Must(r.Relay.Push(t.Context(), callerOf(h), []wire.PushItem{{ID: id, IDOK: true, Kind: wire.KindEnvelope, Targets: to, TargetsOK: true}}))
	testkit.WaitUntil(t, "a backup makes way for mail", func() bool { return len(r.logged("backup-prune")) > 0 })
}

func TestBackupsAfterRestoresDisplaceNoOthers(t *testing.T) {
	t.Parallel()
	r := newRig(t, admintest.StartBucket(t).Use, withoutSchedules)
	wantKinds := func(want string) {
		t.Helper()
		testkit.Equal(t, "folder", r.backupKinds(false), want)
		testkit.Equal(t, "bucket", r.backupKinds(true), want)
	}
	r.MustRunJob(admin.JobBackup, nil)
	r.MustRunJob(admin.JobBackup, nil)
	schedule := sync.OnceFunc(func() { r.RunScheduler() })
	for range 3 {
		r.backUpAfterRestore(schedule)
	}
	wantKinds("rrruu")
	r.MustRunJob(admin.JobBackup, nil)
	wantKinds("urru")
}

func TestStatusNamesScheduledBackupsWithoutASchedule(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	testkit.NoError(t, r.Started(t.Context()))
	r.Clock.Advance(24 * time.Hour)
	r.MustRunJob(admin.JobBackup, nil)
	hasNotice := func() bool {
		return slices.ContainsFunc(testkit.Must(r.Status(t.Context())).Conditions, func(c admin.Condition) bool {
			return c.ID == "backups-never-pruned" && c.Severity == health.Notice
		})
	}
	testkit.Equal(t, "notice with a schedule", hasNotice(), false)
	testkit.NoError(t, r.SetBackupPolicy("", "", 2, 0))
	testkit.Equal(t, "notice without one", hasNotice(), true)
}
