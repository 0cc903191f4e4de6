package backupjobs

import (
	"context"
	"crypto/sha256"
	"log/slog"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const dailyBackup = "17 3 * * *"

// hostsRig is a relay that keeps one backup of each kind and one day, and whose hostWatcher and
// scheduler take only the steps that a test asks for.
type hostsRig struct {
	t       *testing.T
	clock   *testkit.Clock
	key     wire.PrivateKey
	server  *s3test.Server
	store   *sizedStore
	free    int64 // bytes, for the backup folder
	manager *Manager
	runner  *jobs.Runner

	requests      atomic.Int64
	refuseBackups atomic.Bool
}

// sizedStore reports extra bytes of data.
type sizedStore struct {
	*sqlite.Store
	extra int64
}

func (s *sizedStore) Size(ctx context.Context) (store.Size, error) {
	size, err := s.Store.Size(ctx)
	size.Data += s.extra
	return size, err
}

// newHostsRig returns a relay that has a scheduled and a manual backup of the host "old".
func newHostsRig(t *testing.T) *hostsRig {
	t.Parallel()
	r := &hostsRig{t: t, clock: testkit.NewClock(time.Date(2026, 10, 2, 3, 0, 0, 0, time.UTC)), key: testkit.Must(wire.GenerateKey()), server: s3test.Start(t), free: 1 << 30}
	r.server.SetFault(func(out http.ResponseWriter, q *http.Request, next http.Handler) {
		r.requests.Add(1)
		if r.refuseBackups.Load() && q.Method == http.MethodPut && strings.HasSuffix(q.URL.Path, ".db") {
			s3test.Fail(out, http.StatusForbidden, "AccessDenied")
			return
		}
		next.ServeHTTP(out, q)
	})
	smallDisk := func(string) (int64, int64, error) { return 60 << 20, 60 << 20, nil }
	r.store = &sizedStore{Store: testkit.Must(sqlite.Open(t.Context(), sqlite.Options{Dir: t.TempDir(), Key: r.key.Public(), Now: r.clock.Now, Free: smallDisk}))}
	t.Cleanup(func() { testkit.NoError(t, r.store.Close()) })
	r.start()
	r.enrol("old")
	r.clock.Advance(time.Hour)
	r.backUp("ann") // the schedule is due
	r.clock.Advance(time.Minute)
	r.backUp("ann")
	r.clock.Advance(time.Minute)
	return r
}

// start begins a new process on the store.
func (r *hostsRig) start() {
	ctx, pub, log := r.t.Context(), r.key.Public(), slog.New(slog.DiscardHandler)
	config := offsite.Config{Endpoint: r.server.URL, Region: s3test.Region, AccessKeyID: s3test.AccessKeyID, SecretAccessKey: s3test.SecretAccessKey}
	o := Options{
		Relay: testkit.Must(relay.New(ctx, relay.Options{Store: r.store.Store, Key: r.key, Limits: relay.DefaultLimits(), Authority: authority.HostKey{}, Now: r.clock.Now})),
		Key:   r.key, Store: r.store.Store, Source: r.store, AllowUnencrypted: true, BackupSchedule: dailyBackup, FolderTimeout: time.Minute,
		Bucket: offsite.NewClient(config).Folder(offsite.Location{Bucket: s3test.Bucket, Key: "relay"}, pub),
		Folder: &backup.Folder{Dir: filepath.Join(r.store.Dir(), "backups"), StoreDir: r.store.Dir(), Key: pub, Keep: 1, KeepDaily: 1, Now: r.clock.Now,
			Free: func(string) (int64, error) { return r.free, nil }},
		Log: log, Now: r.clock.Now, Started: r.clock.Now(), Serving: new(atomic.Bool), Changed: func() {}, EncryptionProblem: func() string { return "" },
		RecoveryDegraded: func(store.Reader) (bool, error) { return false, nil },
		BackupState: func(ctx context.Context) (*jobs.State, error) {
			states, err := r.runner.States(ctx)
			if err != nil {
				return nil, err
			}
			return &states[0], nil
		},
	}
	o.Serving.Store(true)
	r.manager = New(o)
	runner := testkit.Must(jobs.New(jobs.Options{Store: r.store.Store, Now: r.clock.Now, Log: log, Jobs: []jobs.Job{{Name: admin.JobBackup, Do: Job(r.manager.Backup)}}}))
	r.runner = runner
	r.t.Cleanup(func() { testkit.NoError(r.t, runner.Close()) })
	testkit.NoError(r.t, r.manager.bucketWorker.syncRecord(ctx, true))
}

func keyOfHost(name string) wire.PublicKey { return sha256.Sum256([]byte(name)) }

func (r *hostsRig) update(fn func(store.Tx) error) {
	r.t.Helper()
	testkit.NoError(r.t, r.store.Update(r.t.Context(), fn))
}

func (r *hostsRig) enrol(name string) {
	r.update(func(tx store.Tx) error {
		return tx.PutEnrolment(store.Enrolment{Key: keyOfHost(name), Name: name, AuthorizedBy: "host-key", EnrolledAt: r.clock.Now()})
	})
}

func (r *hostsRig) rotate(name string) {
	r.update(func(tx store.Tx) error {
		_, err := tx.Rotate(store.Rotation{Old: keyOfHost(name), New: keyOfHost(name + "'s new key"), Name: name, Record: []byte("{}"), At: r.clock.Now()})
		return err
	})
}

func (r *hostsRig) backUp(by string) (outcome string) {
	r.t.Helper()
	run := testkit.Must(r.runner.Start(r.t.Context(), jobs.Request{Job: admin.JobBackup, By: by}))
	testkit.WaitUntil(r.t, "the backup ends", func() bool {
		outcome = testkit.Must(r.runner.Find(r.t.Context(), run.ID)).Outcome
		return outcome != ""
	})
	return outcome
}

// after advances the clock, checks the hosts, and runs the backup if it is requested. It returns
// the run's outcome, or "" without a request.
func (r *hostsRig) after(d time.Duration) string {
	r.t.Helper()
	r.clock.Advance(d)
	w := &hostWatcher{bucket: r.manager.bucketWorker, backupFolder: r.manager.folderWorker}
	testkit.Must(w.check(r.t.Context(), r.clock.Now()))
	if testkit.Must(r.manager.BackupState(r.t.Context())).Wanted == "" {
		return ""
	}
	return r.backUp(jobs.BySchedule)
}

// wantBackups checks the kinds of backup in the folder and in the bucket, newest first.
func (r *hostsRig) wantBackups(want string) {
	r.t.Helper()
	r.manager.EachLocation(r.t.Context(), func(list []backup.Entry, err error) {
		r.t.Helper()
		testkit.NoError(r.t, err)
		var kinds []string
		for _, e := range list {
			switch m := e.Receipt; {
			case m.NewHosts && m.Unscheduled:
				kinds = append(kinds, "hosts")
			case m.Unscheduled:
				kinds = append(kinds, "manual")
			default:
				kinds = append(kinds, "scheduled")
			}
		}
		if len(list) > 0 { // there are no copies from upgrades
			testkit.Equal(r.t, "backups beside "+list[0].Path, strings.Join(kinds, " "), want)
		}
	})
}

func TestSettledHostCausesABackupAtMostHourly(t *testing.T) {
	r := newHostsRig(t)
	r.enrol("first")
	testkit.Equal(t, "before ten minutes", r.after(settleTime-time.Second), "")
	testkit.Equal(t, "after ten minutes", r.after(time.Second), store.OutcomeOK)
	r.wantBackups("hosts manual scheduled")

	r.clock.Advance(time.Minute)
	r.enrol("second")
	r.start()
	testkit.Equal(t, "within the hour, after a restart", r.after(58*time.Minute), "")
	testkit.Equal(t, "after the hour", r.after(time.Minute), store.OutcomeOK)
	r.wantBackups("hosts manual scheduled")

	before := r.requests.Load()
	testkit.Equal(t, "without a new host", r.after(2*time.Hour), "")
	testkit.Equal(t, "requests of that check", r.requests.Load()-before, 0)

	r.backUp("ann")
	r.wantBackups("manual scheduled")
}

func TestJobCausesNoBackup(t *testing.T) {
	r := newHostsRig(t)
	key := keyOfHost("job")
	r.update(func(tx store.Tx) error {
		return tx.PutEnrolment(store.Enrolment{Key: key, Name: wire.JobName(key), AuthorizedBy: "host-key", EnrolledAt: r.clock.Now(), SessionEnds: r.clock.Now().Add(wire.MaxJobLife)})
	})
	testkit.Equal(t, "after a job", r.after(2*time.Hour), "")
	r.enrol("job-runner")
	testkit.Equal(t, "after another host", r.after(settleTime), store.OutcomeOK)
}

func TestBackupForNewHostsSparesExpiredBackups(t *testing.T) {
	r := newHostsRig(t)
	r.manager.SetPolicy(dailyBackup, "", 2, 0)
	r.backUp("ann")
	r.manager.SetPolicy(dailyBackup, "", 1, 0)
	r.clock.Advance(time.Minute)
	r.enrol("new")
	testkit.Equal(t, "the backup", r.after(settleTime), store.OutcomeOK)
	r.wantBackups("hosts manual manual scheduled")
}

func TestFailedBackupForNewHostsWaitsAnHour(t *testing.T) {
	r := newHostsRig(t)
	r.enrol("new")
	r.refuseBackups.Store(true)
	testkit.Equal(t, "the first attempt", r.after(settleTime), store.OutcomeFailed)
	r.refuseBackups.Store(false)
	r.start()
	testkit.Equal(t, "within the hour", r.after(59*time.Minute), "")
	testkit.Equal(t, "after the hour", r.after(time.Minute), store.OutcomeOK)
	r.wantBackups("hosts manual scheduled")
}

func TestBackupForNewHostsLeavesTheScheduledOneDue(t *testing.T) {
	r := newHostsRig(t)
	r.enrol("new")
	testkit.Equal(t, "just before the scheduled time", r.after(23*time.Hour+14*time.Minute), store.OutcomeOK)
	r.clock.Advance(time.Minute)
	r.backUp(jobs.BySchedule)
	r.wantBackups("scheduled")
}

// An interval counts from the last run, so new hosts could otherwise prevent every scheduled backup.
func TestBackupForNewHostsDoesNotPostponeAnInterval(t *testing.T) {
	r := newHostsRig(t)
	r.manager.SetPolicy("@every 6h", "", 2, 0)
	testkit.NoError(t, r.runner.SetSchedules(map[string]string{admin.JobBackup: "@every 6h"}))
	due := r.clock.Now().Add(6 * time.Hour)
	r.backUp("operator")
	r.clock.Advance(time.Second)
	r.enrol("new")
	testkit.Equal(t, "the backup for the host", r.after(5*time.Hour), store.OutcomeOK)
	testkit.Equal(t, "the next run is on time", testkit.Must(r.manager.BackupState(t.Context())).Next.Equal(due), true)

	r.start()
	r.manager.SetPolicy("@every 6h", "", 2, 0)
	testkit.NoError(t, r.runner.SetSchedules(map[string]string{admin.JobBackup: "@every 6h"}))
	testkit.Equal(t, "also after a restart", testkit.Must(r.manager.BackupState(t.Context())).Next.Equal(due), true)
	r.clock.Advance(time.Hour)
	r.backUp(jobs.BySchedule)
	r.wantBackups("scheduled manual manual scheduled")
}

func TestWhichHostsCauseABackup(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name   string
		change func(r *hostsRig)
		want   string
	}{
		{"a new host rotates", func(r *hostsRig) {
			r.enrol("new")
			r.clock.Advance(9 * time.Minute)
			r.rotate("new")
			r.clock.Advance(-9 * time.Minute)
		}, store.OutcomeOK},
		{"it enrolled as the backup began", func(r *hostsRig) { r.backUp("ann"); r.enrol("new") }, store.OutcomeOK},
		{"a host in the backup rotates", func(r *hostsRig) { r.rotate("old") }, ""},
		{"a manual backup has it", func(r *hostsRig) { r.enrol("new"); r.backUp("ann") }, ""},
		{"it has left", func(r *hostsRig) {
			r.enrol("new")
			r.update(func(tx store.Tx) error { return tx.RemoveEnrolment(keyOfHost("new")) })
		}, ""},
		{"it is revoked", func(r *hostsRig) {
			r.enrol("new")
			r.update(func(tx store.Tx) error { _, err := tx.Revoke(keyOfHost("new"), r.clock.Now()); return err })
		}, ""},
		{"no schedule", func(r *hostsRig) { r.enrol("new"); r.manager.SetPolicy("", "", 1, 1) }, ""},
		{"the scheduled backup is due", func(r *hostsRig) { r.enrol("new"); r.clock.Advance(24 * time.Hour) }, ""},
		{"a large store", func(r *hostsRig) { r.enrol("new"); r.store.extra = smallStoreBytes }, ""},
		{"no space for another backup", func(r *hostsRig) { r.enrol("new"); r.free = 0 }, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newHostsRig(t)
			c.change(r)
			testkit.Equal(t, "outcome of the backup", r.after(settleTime), c.want)
		})
	}
}
