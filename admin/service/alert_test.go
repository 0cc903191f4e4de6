package service_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// idleDispatcher is a dispatcher that never has work.
type idleDispatcher struct{ *alert.Dispatcher }

func (idleDispatcher) Due(store.Reader, time.Time) (bool, error) { return false, nil }
func (idleDispatcher) Pass(context.Context) (string, error)      { return "", nil }

func withIdleDispatcher(o *service.Options) {
	servicetest.ProcessOf(o).Has.Dispatcher = idleDispatcher{alert.New(alert.Options{})}
}

// monitorFor checks the relay's health, advances the clock by d, and checks it again.
func (r *rig) monitorFor(d time.Duration) {
	r.T.Helper()
	for _, step := range []time.Duration{0, d} {
		r.Clock.Advance(step)
		testkit.NoError(r.T, r.Relay.WriteHeartbeat(r.T.Context()))
		service.CheckHealth(r.T.Context(), r.Local)
	}
}

// monitor gives new conditions the time to alert, and those that ended for the first time the
// time to be resolved.
func (r *rig) monitor() { r.T.Helper(); r.monitorFor(15 * time.Second) }

// wantAlerts takes the stored alerts, and compares them with prefixes of "KIND SUBJECT: TEXT".
func (r *rig) wantAlerts(t *testing.T, what string, want ...string) {
	t.Helper()
	var got []string
	r.Update(func(tx store.Tx) error {
		got = nil
		list, err := tx.Alerts(1000)
		if err != nil {
			return err
		}
		var ids []int64
		for _, a := range list {
			ids = append(ids, a.ID)
			got = append(got, strings.TrimSuffix(a.Kind+" "+a.Subject, " ")+": "+a.Text)
			if a.At.IsZero() || strings.ContainsAny(a.Text, "\n") || strings.Contains(a.Text, r.Dir) || !slices.ContainsFunc(alert.Kinds, func(k alert.Kind) bool { return k.Name == a.Kind }) {
				t.Errorf("%s: got %+v; want a known kind, a time, and one line without a path", what, a)
			}
		}
		return tx.DropAlerts(ids)
	})
	ok := len(got) == len(want)
	for i := range min(len(got), len(want)) {
		ok = ok && strings.HasPrefix(got[i], want[i])
	}
	if !ok {
		t.Errorf("%s: got %q; want %q", what, got, want)
	}
}

// A failing job alerts at once and then daily, until it succeeds.
func TestAlertsOfJobs(t *testing.T) {
	t.Parallel()
	var source *failingSource
	r := newRig(t, withoutSchedules, func(o *service.Options) { source = &failingSource{Store: o.Store}; o.Store = source })
	run := func(job string, args any) { t.Helper(); r.RunJob(job, args); r.monitor() }
	const failed = "backup-failed backup: the backup failed; recent data may not be backed up; for details, see run "
	source.err = errors.New("a gremlin")
	run(admin.JobBackup, nil)
	r.wantAlerts(t, "a backup", failed)
	run(admin.JobBackup, map[string]int{"n": 1})
	r.wantAlerts(t, "an invalid request after it")
	r.Clock.Advance(23 * time.Hour)
	run(admin.JobBackup, nil)
	r.wantAlerts(t, "again the same day")
	r.Clock.Advance(time.Hour)
	run(admin.JobBackup, nil)
	r.wantAlerts(t, "a day later", failed)
	source.err = nil
	run(admin.JobBackup, nil)
	r.wantAlerts(t, "after a success", "resolved backup-failed backup: resolved after 24h1m: the last backup failed")
	run(admin.JobBackupFile, admin.BackupArgs{File: r.Dir + "/backups"})
	r.wantAlerts(t, "a backup to a chosen file")

	list, err := r.Backups(t.Context())
	if err != nil || len(list) != 1 {
		t.Fatalf("got %v, %v; want a backup", list, err)
	}
	testkit.NoError(t, os.WriteFile(list[0].Path, make([]byte, list[0].Receipt.Bytes), 0o600))
	run(admin.JobDrill, admin.DrillArgs{})
	r.wantAlerts(t, "a drill", "drill-failed drill: the drill failed")
}

// failingSource is a store that cannot be copied while err is set.
type failingSource struct {
	service.Store
	err error
}

func (s *failingSource) Copy(ctx context.Context, path string, o sqlite.CopyOptions) error {
	if s.err != nil {
		return s.err
	}
	return s.Store.Copy(ctx, path, o)
}

// checkedSource counts the checks of a store whose copies fail.
type checkedSource struct {
	*sqlite.Store
	err    error
	checks int
}

func (s *checkedSource) Copy(context.Context, string, sqlite.CopyOptions) error { return s.err }

func (s *checkedSource) Check(context.Context) error {
	s.checks++
	return nil
}

// Damage may first show while the copy is written, and must then raise the store's own alarm.
func TestDamagedCopyHasTheStoreChecked(t *testing.T) {
	t.Parallel()
	for err, want := range map[error]int{store.ErrDamaged: 1, errors.New("the disk failed"): 0} {
		source := &checkedSource{err: err}
		r := newRig(t, withoutSchedules, func(o *service.Options) { source.Store, o.Store = o.Store.(*sqlite.Store), source })
		testkit.Equal(t, "the backup", r.RunJob(admin.JobBackup, nil).Outcome, store.OutcomeFailed)
		testkit.Equal(t, "checks after "+err.Error(), source.checks, want)
	}
}

func TestRefusedRequestIsNoFailedRun(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*service.Options){"a folder": func(*service.Options) {}, "a bucket": admintest.StartBucket(t).Use} {
		r := newRig(t, change)
		for job, args := range map[string]any{admin.JobDrill: nil, admin.JobBackup: map[string]int{"n": 1}} {
			if run := r.RunJob(job, args); run.Outcome != store.OutcomeFailed || run.Code == "" {
				t.Errorf("%s, %s: got %+v; want it refused", name, job, run)
			}
		}
		r.monitor()
		r.wantAlerts(t, name)
		r.wantConditions()
	}
}

// A backup that an outage or a crash made fail alerts only if its retry does not succeed.
func TestAlertWaitsForARetry(t *testing.T) {
	t.Parallel()
	var source *failingSource
	r := newRig(t, func(o *service.Options) { source = &failingSource{Store: o.Store}; o.Store = source })
	r.Update(func(tx store.Tx) error {
		_, err := tx.StartRun(store.Run{Job: admin.JobBackup, AskedBy: jobs.BySchedule, Holder: "another process", StartedAt: r.Now()})
		return err
	})
	r.monitorFor(5 * time.Minute)
	r.wantAlerts(t, "until the retry")
	r.monitorFor(time.Minute)
	r.wantAlerts(t, "after a crash", "backup-failed backup: the backup failed: the process exited before the job finished; recent data may not be backed up; for details, see run 1: agentmbx relay admin jobs runs backup")

	r = newRig(t, func(o *service.Options) {
		source = &failingSource{Store: o.Store, err: store.ErrUnavailable}
		o.Store = source
	})
	r.RunJob(admin.JobBackup, nil)
	r.monitorFor(5 * time.Minute)
	r.wantConditions("backup-failed")
	source.err = nil
	r.MustRunJob(admin.JobBackup, nil)
	r.monitorFor(time.Hour)
	r.wantAlerts(t, "after an outage")
}

// A run that a shutdown interrupted does not show that backups work again.
func TestInterruptedRetryResolvesNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for _, detail := range []string{"a gremlin", jobs.ErrStopped.Error()} {
		r.Update(func(tx store.Tx) error {
			run := store.Run{Job: admin.JobBackup, AskedBy: "anna", Holder: "another process", StartedAt: r.Now()}
			id, err := tx.StartRun(run)
			run.ID, run.FinishedAt, run.Outcome, run.Detail = id, r.Now(), store.OutcomeFailed, detail
			return errors.Join(err, tx.FinishRun(run, 9))
		})
		r.monitorFor(time.Hour)
	}
	r.wantAlerts(t, "a failure and an interruption", "backup-failed")
}

func TestKeyMismatchAlertsOnceADay(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for _, wait := range []time.Duration{0, time.Hour, 23 * time.Hour} {
		r.Clock.Advance(wait)
		testkit.NoError(t, service.RecordKeyMismatch(t.Context(), r.Store, key("wrong"), r.Key.Public(), r.Now()))
	}
	r.wantAlerts(t, "three starts", "key-mismatch", "key-mismatch")
}

func TestAlertOfAHeldSweep(t *testing.T) {
	t.Parallel()
	r := newRig(t, withoutSchedules)
	r.Update(func(tx store.Tx) error {
		for n := range 150 {
			if _, err := put(tx, "hub", fmt.Sprintf("item number %04d", n), "sender", r.Now()); err != nil {
				return err
			}
		}
		return nil
	})
	r.Clock.Advance(40 * 24 * time.Hour)
	testkit.NoError(t, r.Relay.SuspectClock(t.Context(), "a test"))
	r.RunJob(admin.JobSweep, nil)
	r.RunJob(admin.JobSweep, nil)
	r.monitor()
	r.wantAlerts(t, "held", "sweep-stopped sweep: 150 of 150 items would expire after a clock jump: the sweep is held until")
}

func TestAlertsOfEffects(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	if _, err := r.RotateEpoch(t.Context(), admin.Action{Actor: "anna", Reason: "a copied volume"}); err != nil {
		t.Fatal(err)
	}
	r.Update(func(tx store.Tx) error {
		return errors.Join(
			service.AlertObserver{}.Observe(tx, relay.Effect{Kind: relay.DenyListed, At: r.Now(), Actor: relay.SourceIssuerList, Count: 3}),
			service.AlertObserver{}.Observe(tx, relay.Effect{Kind: relay.Accepted, At: r.Now()}))
	})
	r.wantAlerts(t, "effects", "epoch-rotated: the store has a new epoch", "deny-list issuer-list: the accounts issuer's deny list was applied (pulled): 3 entries are new")
}

// sizedStore is a store that reports a given disk size.
type sizedStore struct {
	store.Store
	size store.Size
}

func (s *sizedStore) Size(context.Context) (store.Size, error) { return s.size, nil }

func TestAlertsOfTheDisk(t *testing.T) {
	t.Parallel()
	var disk *sizedStore
	r := newRigWithRelay(t, func(o *relay.Options) { disk = &sizedStore{Store: o.Store}; o.Store = disk }, withoutSchedules)
	checkDisk := func(free int64, low bool) {
		t.Helper()
		disk.size = store.Size{Free: free << 20, Disk: 1000 << 20, Low: low}
		r.monitorFor(time.Minute)
	}
	checkDisk(101, false)
	r.wantAlerts(t, "enough space")
	checkDisk(99, false)
	checkDisk(98, false)
	r.wantAlerts(t, "a tenth", "disk-low: free disk space is low: free some space or enlarge the disk before new mail is refused; 99 of 1000 MiB are free")
	checkDisk(120, false)
	checkDisk(90, false)
	r.wantAlerts(t, "space around the threshold")
	checkDisk(20, true)
	checkDisk(19, true)
	r.wantAlerts(t, "refused", "store-full: the disk is full: new mail and new hosts are refused until you free disk space; 20 of 1000 MiB are free")
	r.Clock.Advance(24 * time.Hour)
	checkDisk(19, true)
	r.wantAlerts(t, "a day later", "store-full")
	checkDisk(200, false)
	r.wantAlerts(t, "enough space again", "resolved disk-low", "resolved store-full")
	checkDisk(50, false)
	r.wantAlerts(t, "and less", "disk-low")
}

// An ongoing problem alerts when it is first found, then once a day.
func TestAlertsOfOngoingProblems(t *testing.T) {
	t.Parallel()
	r := newRig(t, withIdleDispatcher)
	r.monitor()
	r.wantAlerts(t, "a new store")
	r.Clock.Advance(27 * time.Hour)
	r.monitor()
	r.monitor()
	r.wantAlerts(t, "overdue", "backup-overdue backup: no backup has succeeded yet, and the store is 27h0m0s old")
	r.RunJob(admin.JobBackup, nil)
	r.monitor()
	r.Clock.Advance(9 * 24 * time.Hour)
	r.monitor()
	r.wantAlerts(t, "both", "resolved backup-overdue", "backup-overdue backup: the last successful backup was 216h0m0s ago", "drill-overdue drill: no drill has succeeded yet")
	r.RunJob(admin.JobBackup, nil)
	r.RunJob(admin.JobDrill, nil)
	r.monitorFor(time.Minute)
	r.wantAlerts(t, "neither", "resolved backup-overdue", "resolved drill-overdue")

	// The summary is sent daily at 08:00, if a delivery was already unresolved by then.
	r.Clock.Set(time.Date(2026, 11, 1, 7, 0, 0, 0, time.UTC))
	r.RunJob(admin.JobBackup, nil)
	r.RunJob(admin.JobDrill, nil)
	r.Update(func(tx store.Tx) error { return tx.PutDelivery(inReview("a", r.Now())) })
	r.monitor()
	r.wantAlerts(t, "at seven")
	r.Clock.Advance(time.Hour)
	r.monitor()
	r.monitor()
	const summary = "summary: unresolved alert deliveries: 1 to review, the oldest since 2026-11-01T07:00:00"
	r.wantAlerts(t, "at eight", summary)
	r.Clock.Advance(23*time.Hour + 58*time.Minute)
	r.monitor()
	r.wantAlerts(t, "a minute before eight")
	r.Clock.Advance(2 * time.Minute)
	r.monitor()
	r.wantAlerts(t, "the next day", summary)
	if _, err := r.ResolveDelivery(t.Context(), admin.DeliveryAction{Action: admin.Action{Actor: "me"}, ID: "a", As: "delivered"}); err != nil {
		t.Fatal(err)
	}
	r.RunJob(admin.JobBackup, nil)
	r.monitorFor(time.Hour)
	r.wantAlerts(t, "once it is resolved", "resolved summary")
	r.Update(func(tx store.Tx) error { return tx.PutDelivery(inReview("b", r.Now())) })
	r.monitor()
	r.wantAlerts(t, "a delivery after today's summary")
}

// An overdue job alerts once a day, however often the relay restarts. After a start, the
// relay waits half an hour before it alerts. A failed run alerts in its place, without that wait.
func TestAlertOfAnOverdueJobAfterStarts(t *testing.T) {
	t.Parallel()
	var o service.Options
	r := newRig(t, withIdleDispatcher, func(x *service.Options) { o = *x })
	restart := func() {
		t.Helper()
		testkit.NoError(t, r.Close())
		l, err := service.New(o)
		testkit.NoError(t, err)
		r.Local = l
		r.monitor()
	}
	r.Clock.Advance(27 * time.Hour)
	restart()
	r.wantAlerts(t, "a start after a day away")
	r.Clock.Advance(31 * time.Minute)
	r.monitor()
	r.wantAlerts(t, "half an hour later", "backup-overdue")
	for range 3 {
		restart()
		r.Clock.Advance(31 * time.Minute)
		r.monitor()
		r.wantAlerts(t, "half an hour after another start")
	}
	r.Update(func(tx store.Tx) error {
		run := store.Run{Job: admin.JobBackup, AskedBy: jobs.BySchedule, Holder: "another process", StartedAt: r.Now()}
		id, err := tx.StartRun(run)
		run.ID, run.FinishedAt, run.Outcome = id, r.Now(), store.OutcomeFailed
		return errors.Join(err, tx.FinishRun(run, 9))
	})
	for n := range 150 { // 25 hours in steps of ten minutes
		r.Clock.Advance(10 * time.Minute)
		restart()
		if n == 0 {
			r.wantAlerts(t, "the failure, which explains the delay", "backup-failed")
		}
	}
	r.wantAlerts(t, "a relay that keeps restarting", "backup-failed")
}

// The summary orders unresolved deliveries by when they ended, not by when they were created.
func TestSummaryUsesTheOldestUnresolvedDelivery(t *testing.T) {
	t.Parallel()
	on := func(day, hour, minute int) time.Time { return time.Date(2026, 11, day, hour, minute, 0, 0, time.UTC) }
	failed := func(id string, made, ended time.Time) func(store.Tx) error {
		d := inReview(id, made)
		d.State, d.EndedAt = store.DeliveryFailed, ended
		return func(tx store.Tx) error { return tx.PutDelivery(d) }
	}
	const summary = "summary: unresolved alert deliveries: 2 failed, the oldest since 2026-11-01T09:00:00"
	for _, examinedEight := range []bool{false, true} {
		r := newRig(t, withIdleDispatcher)
		r.Clock.Set(on(2, 7, 0))
		r.RunJob(admin.JobBackup, nil)
		r.RunJob(admin.JobDrill, nil)
		r.Update(failed("b", on(1, 9, 0), on(1, 9, 0)))
		if examinedEight {
			r.Clock.Set(on(2, 8, 1))
			r.monitor()
			r.wantAlerts(t, "at eight", "summary: unresolved alert deliveries: 1 failed, the oldest since 2026-11-01T09:00:00")
		}
		r.Clock.Set(on(2, 8, 30))
		r.Update(failed("a", on(1, 8, 15), on(2, 8, 20))) // created first, failed last
		r.monitor()
		if examinedEight {
			r.wantAlerts(t, "the same day")
		} else {
			r.wantAlerts(t, "half past eight", summary)
		}
		if _, err := r.resolve("a", "discard", false); err != nil {
			t.Fatal(err)
		}
		r.monitor()
		r.wantAlerts(t, "after one was resolved")
	}
}

func TestAlertOfAQuarantineThatGrows(t *testing.T) {
	t.Parallel()
	r := newRig(t, withoutSchedules)
	n := 0
	hold := func(more int) {
		t.Helper()
		r.Update(func(tx store.Tx) error {
			for range more {
				n++
				ref, err := put(tx, "hub", fmt.Sprintf("item number %04d", n), "sender", r.Now())
				if err != nil {
					return err
				}
				if err := tx.Hold(ref.Target, ref.Seq, r.Now(), "me", "why not"); err != nil {
					return err
				}
			}
			return nil
		})
		r.monitor()
	}
	hold(19)
	r.wantAlerts(t, "a few")
	hold(1)
	hold(1)
	r.wantAlerts(t, "from none to twenty", "quarantine-growing: 20 entries need review: 20 held items, 0 alerts")
	r.Clock.Advance(24 * time.Hour)
	r.monitor()
	r.wantAlerts(t, "once 21 is the baseline", "resolved quarantine-growing")
	hold(20)
	r.wantAlerts(t, "41 of 21")
	hold(1)
	r.wantAlerts(t, "42 of 21", "quarantine-growing")
}

// A start alerts after a crash, but not after a clean stop or a restore.
func TestAlertOfACrash(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	start := func() {
		t.Helper()
		testkit.NoError(t, r.Started(t.Context()))
	}
	start()
	r.wantAlerts(t, "the first start")
	testkit.NoError(t, r.Stopped(t.Context()))
	start()
	r.wantAlerts(t, "after a stop")
	r.Clock.Advance(time.Minute)
	r.RunJob(admin.JobHeartbeat, nil)
	r.Clock.Advance(time.Hour)
	start()
	r.wantAlerts(t, "after a crash", "crashed: the relay that started at 2026-10-02T12:00:00Z (test) did not stop cleanly: it crashed, failed or was killed at 2026-10-02T12:01:00Z or soon after")
	r.Clock.Advance(time.Hour)
	r.Update(func(tx store.Tx) error { return tx.AppendLog(r.Now(), "restore", []byte("{}")) })
	start()
	r.wantAlerts(t, "on a restored store")
}

// A new process does not know that a channel fails, and must not conclude that it works.
func TestFailingChannelOutlastsARestart(t *testing.T) {
	t.Parallel()
	settings, err := alert.ParseSettings(fmt.Appendf(nil, `{"channels":{"ops":{"type":"webhook","url":"http://%s/"}}}`, testkit.RefusingAddr(t)), alert.ChannelOptions{})
	testkit.NoError(t, err)
	var o service.Options
	withDispatcher := func(x *service.Options) {
		servicetest.ProcessOf(x).Has.Dispatcher = alert.New(alert.Options{Store: x.Store.(store.Store), Settings: settings, Now: x.Now})
		o = *x
	}
	r := newRig(t, withoutSchedules, withDispatcher)
	r.Update(func(tx store.Tx) error {
		return tx.AddAlert(store.Alert{At: r.Now(), Kind: "crashed", Text: "any alert"})
	})
	for range 2 {
		r.MustRunJob(admin.JobAlerts, nil)
		r.monitor()
	}
	r.wantAlerts(t, "after two attempts", "channel-failed ops")
	testkit.NoError(t, r.Close())
	withDispatcher(&o)
	r.Local = testkit.Must(service.New(o))
	r.monitorFor(5 * time.Minute)
	r.wantAlerts(t, "after a restart")
	r.wantConditions("alert-channel-failing")
}
