package admin_test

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
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/delivery"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/testkit"
)

// idleDispatcher is a dispatcher that never has work.
type idleDispatcher struct{ *delivery.Dispatcher }

func (idleDispatcher) Due(store.Reader, time.Time) (bool, error) { return false, nil }
func (idleDispatcher) Pass(context.Context) (string, error)      { return "", nil }
func withIdleDispatcher(o *admin.Options)                        { o.Courier = idleDispatcher{} }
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
			if a.At.IsZero() || strings.ContainsAny(a.Text, "\n") || strings.Contains(a.Text, r.Dir) || !slices.ContainsFunc(delivery.Kinds, func(k delivery.Kind) bool { return k.Name == a.Kind }) {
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
	r := newRig(t)
	folder := r.Dir + "/backups"
	if err := os.WriteFile(folder, nil, 0o600); err != nil { // a file blocks the backup folder
		t.Fatal(err)
	}
	const failed = "backup-failed backup: the backup failed; recent data may not be backed up; for details, see run "
	r.RunJob(admin.JobBackup, nil)
	r.wantAlerts(t, "a backup", failed)
	r.Clock.Advance(23 * time.Hour)
	r.RunJob(admin.JobBackup, nil)
	r.wantAlerts(t, "again the same day")
	r.Clock.Advance(time.Hour)
	r.RunJob(admin.JobBackup, nil)
	r.wantAlerts(t, "a day later", failed)
	testkit.NoError(t, os.Remove(folder))
	r.RunJob(admin.JobBackup, nil)
	r.wantAlerts(t, "after a success")
	r.RunJob(admin.JobBackup, map[string]int{"n": 1})
	r.wantAlerts(t, "an invalid request")
	r.RunJob(admin.JobBackupFile, admin.BackupArgs{File: folder})
	r.wantAlerts(t, "a backup to a chosen file")
	for _, job := range []string{admin.JobDrill, admin.JobSweep} {
		refusing := newRig(t, func(o *admin.Options) {
			o.Relay = relay.Detached(relay.Options{Store: o.Store.(store.Store), Version: "test", Limits: relay.DefaultLimits(), Now: o.Now})
		})
		if run := refusing.RunJob(job, nil); run.Outcome != store.OutcomeFailed {
			t.Errorf("a %s without a backup or a relay: got %+v; want it refused", job, run)
		}
		refusing.wantAlerts(t, "a refused "+job)
	}

	list, err := r.Backups(t.Context())
	if err != nil || len(list) != 1 {
		t.Fatalf("got %v, %v; want a backup", list, err)
	}
	testkit.NoError(t, os.WriteFile(list[0].Path, make([]byte, list[0].Receipt.Bytes), 0o600))
	r.RunJob(admin.JobDrill, admin.DrillArgs{})
	r.wantAlerts(t, "a drill", "drill-failed drill: the drill failed")
}

// A backup that a crash interrupted raises an alert.
func TestAlertsOfInterruptedRuns(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.Update(func(tx store.Tx) error {
		_, err := tx.StartRun(store.Run{Job: admin.JobBackup, AskedBy: jobs.BySchedule, Holder: "another process", StartedAt: r.Now()})
		return err
	})
	stop := r.RunScheduler()
	testkit.WaitUntil(t, "the first poll has finished", func() bool {
		s, err := r.Status(t.Context())
		testkit.NoError(t, err)
		return s.Job(admin.JobSweep).LastOK != nil
	})
	stop()
	r.wantAlerts(t, "after a crash", "backup-failed backup: the backup failed: the process exited before the job finished; recent data may not be backed up; for details, see run 1: agentmbx relay admin jobs runs backup")
}

func TestAlertOfAHeldSweep(t *testing.T) {
	t.Parallel()
	r := newRig(t)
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
			admin.AlertObserver{}.Observe(tx, relay.Effect{Kind: relay.DenyListed, At: r.Now(), Actor: relay.SourceIssuerList, Count: 3}),
			admin.AlertObserver{}.Observe(tx, relay.Effect{Kind: relay.Accepted, At: r.Now()}))
	})
	r.wantAlerts(t, "effects", "epoch-rotated: the store has a new epoch", "deny-list issuer-list: the accounts issuer's deny list was applied (pulled): 3 entries are new")
}

// sizedStore is a store that reports the disk size z.
type sizedStore struct {
	admin.Store
	z store.Size
}

func (s *sizedStore) Size(context.Context) (store.Size, error) { return s.z, nil }

func TestAlertsOfTheDisk(t *testing.T) {
	t.Parallel()
	var d *sizedStore
	r := newRig(t, func(o *admin.Options) { d = &sizedStore{Store: o.Store}; o.Store = d })
	checkDisk := func(free int64, low bool) {
		t.Helper()
		d.z = store.Size{Free: free << 20, Disk: 1000 << 20, Low: low}
		r.RunJob(admin.JobDisk, nil)
	}
	checkDisk(101, false)
	r.wantAlerts(t, "enough space")
	checkDisk(99, false)
	checkDisk(98, false)
	r.wantAlerts(t, "a tenth", "disk-low: the disk is nearly full: free some space or enlarge the disk before new mail is refused; 99 of 1000 MiB are free")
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
	r.wantAlerts(t, "enough space again")
	checkDisk(50, false)
	r.wantAlerts(t, "and less", "disk-low")
}

// The alerts job reports an ongoing problem when it first finds it, then once a day.
func TestAlertsOfOngoingProblems(t *testing.T) {
	t.Parallel()
	r := newRig(t, withIdleDispatcher)
	runAlerts := func() { t.Helper(); r.RunJob(admin.JobAlerts, nil) }
	runAlerts()
	r.wantAlerts(t, "a new store")
	r.Clock.Advance(27 * time.Hour)
	runAlerts()
	runAlerts()
	r.wantAlerts(t, "overdue", "backup-overdue backup: no backup has succeeded yet, and the store is 27h0m0s old")
	r.RunJob(admin.JobBackup, nil)
	runAlerts()
	r.Clock.Advance(9 * 24 * time.Hour)
	runAlerts()
	r.wantAlerts(t, "both", "backup-overdue backup: the last successful backup was 216h0m0s ago", "drill-overdue drill: no drill has succeeded yet")
	r.RunJob(admin.JobBackup, nil)
	r.RunJob(admin.JobDrill, nil)
	runAlerts()
	r.wantAlerts(t, "neither")

	// The summary is sent daily at 08:00, if a delivery was already unresolved by then.
	r.Clock.Set(time.Date(2026, 11, 1, 7, 0, 0, 0, time.UTC))
	r.RunJob(admin.JobBackup, nil)
	r.RunJob(admin.JobDrill, nil)
	r.Update(func(tx store.Tx) error { return tx.PutDelivery(inReview("a", r.Now())) })
	runAlerts()
	r.wantAlerts(t, "at seven")
	r.Clock.Advance(time.Hour)
	runAlerts()
	runAlerts()
	const summary = "summary: unresolved alert deliveries: 1 to review, the oldest since 2026-11-01T07:00:00"
	r.wantAlerts(t, "at eight", summary)
	r.Clock.Advance(23*time.Hour + 59*time.Minute)
	runAlerts()
	r.wantAlerts(t, "a minute before eight")
	r.Clock.Advance(2 * time.Minute)
	runAlerts()
	r.wantAlerts(t, "the next day", summary)
	if _, err := r.ResolveDelivery(t.Context(), admin.DeliveryAction{Action: admin.Action{Actor: "me"}, ID: "a", As: "delivered"}); err != nil {
		t.Fatal(err)
	}
	r.RunJob(admin.JobBackup, nil)
	r.Clock.Advance(time.Hour)
	r.Update(func(tx store.Tx) error { return tx.PutDelivery(inReview("b", r.Now())) })
	runAlerts()
	r.wantAlerts(t, "a delivery after today's summary")
}

// An overdue job alerts once a day, however often the relay restarts. After a start, the
// relay waits half an hour before it alerts, unless the job's last run failed.
func TestAlertOfAnOverdueJobAfterStarts(t *testing.T) {
	t.Parallel()
	var o admin.Options
	r := newRig(t, withIdleDispatcher, func(x *admin.Options) { o = *x })
	runAlerts := func() { t.Helper(); r.RunJob(admin.JobAlerts, nil) }
	restart := func() {
		t.Helper()
		testkit.NoError(t, r.Close())
		l, err := admin.NewLocal(o)
		testkit.NoError(t, err)
		r.Local = l
		runAlerts()
	}
	r.Clock.Advance(27 * time.Hour)
	restart()
	r.wantAlerts(t, "a start after a day away")
	r.Clock.Advance(31 * time.Minute)
	runAlerts()
	r.wantAlerts(t, "half an hour later", "backup-overdue")
	for range 3 {
		restart()
		r.Clock.Advance(31 * time.Minute)
		runAlerts()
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
			r.wantAlerts(t, "the same day")
		}
	}
	r.wantAlerts(t, "a relay that keeps restarting", "backup-overdue")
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
		runAlerts := func() { t.Helper(); r.RunJob(admin.JobAlerts, nil) }
		r.Clock.Set(on(2, 7, 0))
		r.RunJob(admin.JobBackup, nil)
		r.RunJob(admin.JobDrill, nil)
		r.Update(failed("b", on(1, 9, 0), on(1, 9, 0)))
		if examinedEight {
			r.Clock.Set(on(2, 8, 1))
			runAlerts()
			r.wantAlerts(t, "at eight", "summary: unresolved alert deliveries: 1 failed, the oldest since 2026-11-01T09:00:00")
		}
		r.Clock.Set(on(2, 8, 30))
		r.Update(failed("a", on(1, 8, 15), on(2, 8, 20))) // created first, failed last
		runAlerts()
		if examinedEight {
			r.wantAlerts(t, "the same day")
		} else {
			r.wantAlerts(t, "half past eight", summary)
		}
		if _, err := r.resolve("a", "discard", false); err != nil {
			t.Fatal(err)
		}
		runAlerts()
		r.wantAlerts(t, "after one was resolved")
	}
}

func TestAlertOfAQuarantineThatGrows(t *testing.T) {
	t.Parallel()
	r := newRig(t, withIdleDispatcher)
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
		r.RunJob(admin.JobAlerts, nil)
	}
	hold(19)
	r.wantAlerts(t, "a few")
	hold(1)
	hold(1)
	r.wantAlerts(t, "from none to twenty", "quarantine-growing: 20 entries need review: 20 held items, 0 alerts")
	r.Update(func(tx store.Tx) error { return tx.SetState("alarm", []byte(fmt.Sprintf(`{"crowd":{"n":%d}}`, n))) })
	r.Clock.Advance(10 * time.Minute)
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
