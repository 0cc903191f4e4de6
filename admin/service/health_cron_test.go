package service_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const oneDay = 24 * time.Hour

func newCronRig(t *testing.T) *rig {
	r := newRig(t, withoutSchedules, withIdleDispatcher)
	testkit.NoError(t, r.Started(t.Context()))
	return r
}

// wantNoticesAfter advances the clock, and expects a healthy relay with these conditions.
func (r *rig) wantNoticesAfter(d time.Duration, ids ...string) {
	r.T.Helper()
	r.Clock.Advance(d)
	testkit.NoError(r.T, r.Relay.WriteHeartbeat(r.T.Context()))
	r.wantConditions(ids...)
	if problems := r.problems(); problems != "" {
		r.T.Errorf("got the problems %q; want none", problems)
	}
}

// createToken returns a function that uses the new token.
func (r *rig) createToken(name string, life time.Duration) (use func()) {
	created, err := r.CreateToken(r.T.Context(), admin.CreateTokenAction{Action: byAnn, Name: name, Backups: true, ExpiresIn: int64(life.Seconds()), NeverExpires: life == 0})
	testkit.NoError(r.T, err)
	return func() { testkit.Must(r.Relay.VerifyAdminToken(r.T.Context(), created.Token)) }
}

func TestTokenInUseAlertsBeforeItExpires(t *testing.T) {
	t.Parallel()
	r := newCronRig(t)
	useCron, usePermanent := r.createToken("cron", 90*oneDay), r.createToken("permanent", 0)
	r.createToken("unused", 90*oneDay)
	r.createToken("abandoned", 90*oneDay)()
	r.wantNoticesAfter(75 * oneDay)
	useCron()
	usePermanent()
	r.wantNoticesAfter(oneDay - time.Minute)
	r.wantNoticesAfter(time.Minute, "admin-token-expiring")
	if text := testkit.Must(r.Conditions(t.Context()))[0].Text; !strings.Contains(text, "tokens create NEW_NAME --backups --out") {
		t.Errorf("got %q; want the command that creates a token with the same access", text)
	}
	testkit.Contains(t, "the notice", testkit.Must(r.Conditions(t.Context()))[0].Text, "tokens revoke cron --keep-descendants")
	r.monitor()
	r.wantAlerts(t, "14 days before", "degraded admin-token-expiring cron: the admin token cron is in use, and expires at ")

	r.wantNoticesAfter(15*oneDay, "admin-token-expiring") // its expiry resolves nothing
	r.monitor()
	r.wantAlerts(t, "a day after", "degraded admin-token-expiring cron: the admin token cron is in use, and expired at ")
	r.revokeToken("cron")
	r.wantNoticesAfter(0)
	r.monitorFor(time.Minute)
	r.wantAlerts(t, "revoked", "resolved degraded")
}

func TestNoticeOfAnExpiredTokenEnds(t *testing.T) {
	t.Parallel()
	r := newCronRig(t)
	r.createToken("replaced", time.Hour)()
	r.createToken("visitor", time.Hour)()
	r.wantNoticesAfter(time.Hour, "admin-token-expiring", "admin-token-expiring")
	r.createToken("replaced", 90*oneDay)()
	r.wantNoticesAfter(14*oneDay, "admin-token-expiring")
	r.wantNoticesAfter(time.Minute)
}

func TestShortLivedTokenSendsNoAlert(t *testing.T) {
	t.Parallel()
	for _, life := range []string{"1h", "1d", "14d", "2w"} {
		t.Run(life, func(t *testing.T) {
			t.Parallel()
			r := newCronRig(t)
			// The operator's clock differs from the relay's.
			action := testkit.Must(workflow.ParseToken("deploy", life, r.Now().Add(90*time.Second+time.Microsecond)))
			action.Action = byAnn
			created := testkit.Must(r.CreateToken(t.Context(), action))
			testkit.Must(r.Relay.VerifyAdminToken(t.Context(), created.Token))
			r.monitor()
			r.wantNoticesAfter(0, "admin-token-expiring")
			r.wantAlerts(t, "in use")

			r.monitorFor(14 * oneDay)
			r.wantNoticesAfter(0, "admin-token-expiring")
			r.wantAlerts(t, "expired")

			r.revokeToken("deploy")
			r.monitorFor(time.Minute)
			r.wantNoticesAfter(0)
			r.wantAlerts(t, "revoked")
		})
	}
}

func TestLongLivedTokenAlertsBesideAShortLivedOne(t *testing.T) {
	t.Parallel()
	r := newCronRig(t)
	r.createToken("cron", 14*oneDay+time.Second)()
	r.createToken("deploy-1", oneDay)()
	r.monitorFor(time.Second)
	r.monitor()
	r.wantAlerts(t, "at first", "degraded admin-token-expiring cron: the admin token cron is in use")
	r.createToken("deploy-2", oneDay)()
	r.monitor()
	r.wantAlerts(t, "another short-lived token")
	r.monitorFor(oneDay)
	r.wantAlerts(t, "a day later", "degraded admin-token-expiring cron: the admin token cron is in use")

	r.revokeToken("cron")
	r.createToken("cron", oneDay)()
	r.monitorFor(time.Minute)
	r.wantNoticesAfter(0, "admin-token-expiring", "admin-token-expiring", "admin-token-expiring")
	r.wantAlerts(t, "a short-lived token has its name", "resolved degraded admin-token-expiring cron")
}

// Release 0.11.0 alerted for every token.
func TestEarlierAlertOfAShortLivedTokenIsResolvedOnce(t *testing.T) {
	t.Parallel()
	r := newCronRig(t)
	r.createToken("deploy", oneDay)()
	r.Update(func(tx store.Tx) error {
		return tx.SetState(state.AlertLedger, fmt.Appendf(nil, `{"told":{%[1]q:%[2]q},"episodes":{%[1]q:{"id":"admin-token-expiring","subject":"deploy","since":%[2]q}}}`,
			"degraded admin-token-expiring deploy", r.Now().Format(time.RFC3339)))
	})
	r.Clock.Advance(oneDay) // a reminder is due
	r.monitorFor(time.Minute)
	r.wantAlerts(t, "after the upgrade", "resolved degraded admin-token-expiring deploy")
	r.monitorFor(oneDay)
	r.wantNoticesAfter(0, "admin-token-expiring")
	r.monitorFor(14 * oneDay)
	r.monitorFor(time.Minute)
	r.wantNoticesAfter(0)
	r.wantAlerts(t, "until the notice has ended")
}

// recordBackups stores successful runs of a job: one now, and one after each interval.
func (r *rig) recordBackups(job string, intervals ...time.Duration) {
	for _, interval := range append([]time.Duration{0}, intervals...) {
		r.Clock.Advance(interval)
		r.Update(func(tx store.Tx) error {
			run := store.Run{Job: job, AskedBy: "cron", StartedAt: r.Now()}
			id, err := tx.StartRun(run)
			if err != nil {
				return err
			}
			run.ID, run.FinishedAt, run.Outcome = id, r.Now(), store.OutcomeOK
			return tx.FinishRun(run, 200)
		})
	}
}

func TestBackupsThatStopFollowTheirRhythm(t *testing.T) {
	t.Parallel()
	every := func(d time.Duration, n int) []time.Duration { return slices.Repeat([]time.Duration{d}, n) }
	week := append(every(oneDay, 4), 3*oneDay)
	for name, tt := range map[string]struct {
		intervals []time.Duration
		limit     time.Duration
	}{
		"daily":                {every(oneDay, 30), 50 * time.Hour},
		"three nights":         {every(oneDay, 2), 50 * time.Hour},
		"every five minutes":   {every(5*time.Minute, 30), 26 * time.Hour},
		"weekly":               {every(7*oneDay, 3), 14*oneDay + 2*time.Hour},
		"on weekdays":          {slices.Concat(week, week, every(oneDay, 4)), 6*oneDay + 2*time.Hour},
		"daily after a gap":    {slices.Concat(every(oneDay, 9), every(90*oneDay, 1), every(oneDay, 2)), 50 * time.Hour},
		"once":                 {nil, 35 * oneDay},
		"a few times, by hand": {every(time.Minute, 4), 35 * oneDay},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newCronRig(t)
			r.recordBackups(admin.JobBackupFile, tt.intervals...)
			r.wantNoticesAfter(tt.limit)
			r.wantNoticesAfter(time.Minute, "backups-stopped")
		})
	}
}

func TestBackupsThatStopAlert(t *testing.T) {
	t.Parallel()
	r := newCronRig(t)
	acknowledge := func(dryRun bool) error {
		_, err := r.Acknowledge(t.Context(), admin.AcknowledgeAction{Action: byAnn, ID: "backups-stopped", DryRun: dryRun})
		return err
	}
	r.wantNoticesAfter(100 * oneDay) // it has never had a backup
	for range 3 {
		r.Clock.Advance(oneDay)
		r.MustRunJob(admin.JobBackup, nil)
	}
	testkit.ErrorIs(t, "while they come", acknowledge(false), errkind.ErrNotFound)
	r.wantNoticesAfter(3*oneDay, "backups-stopped")
	r.monitor()
	r.wantAlerts(t, "stopped", "backup-overdue unscheduled: the relay has no backup schedule, and its backups have stopped")

	r.RunJob(admin.JobBackupFile, admin.BackupArgs{File: filepath.Join(t.TempDir(), "missing", "copy.db")})
	r.wantNoticesAfter(0, "backups-stopped")
	r.MustRunJob(admin.JobBackupFile, admin.BackupArgs{File: filepath.Join(t.TempDir(), "copy.db")})
	r.monitorFor(time.Minute)
	r.wantAlerts(t, "resumed", "resolved backup-overdue")

	r.wantNoticesAfter(3*oneDay, "backups-stopped")
	testkit.NoError(t, acknowledge(true))
	r.wantNoticesAfter(0, "backups-stopped")
	testkit.NoError(t, acknowledge(false))
	r.wantNoticesAfter(100 * oneDay)
	r.MustRunJob(admin.JobBackup, nil)
	r.wantNoticesAfter(10*oneDay, "backups-stopped")

	testkit.NoError(t, r.SetBackupPolicy("@yearly", "", 2, 0)) // the schedule has its own condition
	r.wantNoticesAfter(0)
}
