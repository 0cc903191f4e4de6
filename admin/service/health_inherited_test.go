package service_test

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/fault"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func asStaging(o *service.Options) { o.ReadOnlyBucket = "s3://production/relay" }

func newProductionRig(t *testing.T, changeRelay func(*relay.Options)) *restartableRig {
	r := new(restartableRig)
	r.rig = newRigWithRelay(t, changeRelay, withoutSchedules, withIdleDispatcher, func(o *service.Options) { r.options = *o })
	testkit.NoError(t, r.Started(t.Context()))
	return r
}

// startAs starts another process a second later, as on a snapshot: the first is not stopped.
func (r *restartableRig) startAs(change func(*service.Options)) {
	r.wait(time.Second)
	r.restart(change)
	r.wait(time.Second)
}

func (r *rig) hasCondition(id string) bool {
	return slices.ContainsFunc(testkit.Must(r.Status(r.T.Context())).Conditions, func(c admin.Condition) bool { return c.ID == id })
}

// dropAlerts removes the stored alerts, as if they had been sent.
func (r *rig) dropAlerts() {
	r.Update(func(tx store.Tx) error {
		var ids []int64
		for _, a := range testkit.Must(tx.Alerts(1000)) {
			ids = append(ids, a.ID)
		}
		return tx.DropAlerts(ids)
	})
}

func TestStagingCopyReportsOnlyItsOwnConditions(t *testing.T) {
	t.Parallel()
	for id, cause := range map[string]func(r *rig, name string){
		mailExpiring: func(r *rig, name string) {
			r.enrol(name)
			r.put(name, name, "sender")
			r.wait(12 * oneDay)
		},
		"queue-full": func(r *rig, name string) {
			r.enrol(name)
			r.queueFor(name, store.KindEnvelope, 9, 0)
			r.setQuota(relay.QuotaSubject{Host: key(name)}, 10)
		},
		"quarantine-growing": func(r *rig, name string) {
			r.Update(func(tx store.Tx) (err error) {
				for i := range 100 {
					ref, errPut := put(tx, "hub", fmt.Sprint(name, i), "sender", r.Now())
					err = errors.Join(err, errPut, tx.Hold(ref.Target, ref.Seq, r.Now(), "ann", "a test"))
				}
				return err
			})
		},
		"enrolment-pending": func(r *rig, name string) { r.apply(name) },
		"enrolment-review": func(r *rig, name string) {
			r.enrol(name)
			r.Update(func(tx store.Tx) error {
				return tx.SetPolicy(store.Policy{Kind: "review", Subject: key(name).String(), Value: []byte(`{"state":"unreviewed"}`), ChangedAt: r.Now()})
			})
		},
		"admin-token-expiring": func(r *rig, name string) {
			use := r.createToken(name, 20*oneDay)
			r.wait(10 * oneDay)
			use()
		},
		"alerts-unresolved": func(r *rig, name string) {
			r.Update(func(tx store.Tx) error { return tx.PutDelivery(inReview(name, r.Now())) })
		},
		"evidence-poison": func(r *rig, _ string) { r.poison(1) },
		"backups-stopped": func(r *rig, _ string) {
			r.recordBackups(admin.JobBackupFile, oneDay, oneDay, oneDay)
			r.wait(5 * oneDay)
		},
		"drill-failed": func(r *rig, _ string) {
			r.Update(func(tx store.Tx) error {
				run := store.Run{Job: admin.JobDrill, AskedBy: "cron", StartedAt: r.Now()}
				run.ID = testkit.Must(tx.StartRun(run))
				run.FinishedAt, run.Outcome = r.Now(), store.OutcomeFailed
				return tx.FinishRun(run, 200)
			})
		},
	} {
		t.Run(id, func(t *testing.T) {
			t.Parallel()
			r := newProductionRig(t, func(o *relay.Options) { o.RequireApproval = id == "enrolment-pending" })
			cause(r.rig, "first")
			r.monitor()
			testkit.Equal(t, "in production", r.hasCondition(id), true)
			r.dropAlerts()

			r.startAs(asStaging)
			r.monitorFor(time.Minute)
			r.monitor()
			testkit.Equal(t, "inherited", r.hasCondition(id), false)
			r.wantAlerts(t, "inherited")

			cause(r.rig, "second")
			testkit.Equal(t, "its own", r.hasCondition(id), true)
			r.startAs(asStaging)
			testkit.Equal(t, "its own, after a restart", r.hasCondition(id), true)
		})
	}
}

func TestInheritedMailIsReportedOnlyByARelayThatMayBeProduction(t *testing.T) {
	t.Parallel()
	r := newProductionRig(t, withAlertObserver)
	r.enrol("laptop")
	r.put("laptop", "inherited", "sender")
	expiry := r.Now().Add(14 * oneDay)
	r.wait(12 * oneDay)
	r.startAs(asStaging)
	testkit.Equal(t, "the notice", r.expiryText(), "")
	testkit.Equal(t, "the next expiry", testkit.Must(r.Status(t.Context())).NextExpiry.Equal(expiry), true)
	r.startAs(func(o *service.Options) { asStaging(o); asRehearsal(o) })
	testkit.Contains(t, "a rehearsal", r.expiryText(), named("laptop"))
	r.startAs(func(*service.Options) {})
	testkit.Contains(t, "a promoted copy", r.expiryText(), named("laptop"))

	// A command's settings do not hide production's conditions.
	o := r.options
	asStaging(&o)
	command := testkit.Must(service.New(o))
	defer command.Close()
	testkit.Equal(t, "a command", testkit.Must(command.Status(t.Context())).Conditions[0].ID, mailExpiring)
}

func TestStagingCopyReportsAQueueThatItsOwnMailFills(t *testing.T) {
	t.Parallel()
	r := newProductionRig(t, withAlertObserver)
	r.enrol("hub")
	r.queueFor("hub", store.KindEnvelope, 17, 0)
	r.setQuota(relay.QuotaSubject{Host: key("hub")}, 20)
	r.startAs(asStaging)
	r.wantConditions()
	r.put("hub", "own", "sender")
	r.wantConditions("queue-full")
	r.collect("hub")
	r.queueFor("hub", store.KindEnvelope, 16, 0)
	r.wantConditions("queue-full")
}

func TestStagingCopyHasItsOwnSchedulesAndFaults(t *testing.T) {
	t.Parallel()
	r, hub := newProductionRig(t, withAlertObserver), new(fault.Hub)
	r.recordBackups(admin.JobBackup) // its file stays in production's folder
	r.wait(3 * oneDay)
	r.startAs(func(o *service.Options) { asStaging(o); o.BackupSchedule, o.Faults = "17 3 * * *", hub })
	r.wantConditions()
	r.wait(2 * oneDay)
	r.wantConditions("backup-overdue")
	fault.Report(hub.Logger(slog.New(slog.DiscardHandler)), fault.Request, "push", errors.New("a gremlin"))
	testkit.Equal(t, "a failing request", r.hasCondition("request-failing"), true)
}

func TestStagingCopyForecastsOnlyItsOwnTraffic(t *testing.T) {
	t.Parallel()
	r := newForecastRig(t, 5<<30)
	r.recordHours(6*24, 10_000)
	testkit.Equal(t, "in production", r.hasCondition("store-will-not-fit"), true)
	r.startAs(asStaging)
	testkit.Equal(t, "inherited", r.hasCondition("store-will-not-fit"), false)
	r.recordHours(7*24, 10_000)
	testkit.Equal(t, "its own", r.hasCondition("store-will-not-fit"), true)
}

func TestStagingCopyReportsItsOwnStoppedDownloads(t *testing.T) {
	t.Parallel()
	r := newProductionRig(t, withAlertObserver)
	r.MustRunJob(admin.JobBackup, nil)
	r.download(oneDay, oneDay)
	r.startAs(asStaging)
	r.wait(6 * oneDay)
	testkit.Equal(t, "inherited", r.hasCondition(downloadsStopped), false)
	r.download(oneDay, oneDay)
	r.wait(6 * oneDay)
	testkit.Equal(t, "its own", r.hasCondition(downloadsStopped), true)
}

func asRehearsal(o *service.Options) {
	servicetest.ProcessOf(o).OnSetup = func() admin.Setup { return admin.Setup{Rehearsal: true} }
}
