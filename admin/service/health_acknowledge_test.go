package service_test

import (
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/fault"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func (r *rig) acknowledgeCondition(id string, dryRun bool) error {
	_, err := r.Acknowledge(r.T.Context(), admin.AcknowledgeAction{Action: byAnn, ID: id, DryRun: dryRun})
	return err
}

// restartCleanly also lets the new process check itself for an hour.
func (r *restartableRig) restartCleanly(change func(*service.Options)) {
	r.T.Helper()
	testkit.NoError(r.T, r.Stopped(r.T.Context()))
	r.restart(change)
	r.monitorFor(time.Hour)
}

func TestUnconfirmedAlertCanBeAcknowledged(t *testing.T) {
	t.Parallel()
	r, hub := newRestartableRig(t), new(fault.Hub)
	withHub := func(o *service.Options) { o.Faults = hub }
	r.restartCleanly(withHub)
	for _, id := range []string{"request-failing", "alert-unconfirmed"} {
		fault.Report(hub.Logger(slog.New(slog.DiscardHandler)), fault.Request, "push", errors.New("a gremlin"))
		r.monitor()
		testkit.ErrorIs(t, "while it is active", r.acknowledgeCondition("request-failing", false), errkind.ErrRefused)
		r.restartCleanly(withHub)
		testkit.NoError(t, r.acknowledgeCondition(id, true))
		r.wantConditions("alert-unconfirmed")
		r.wantAlerts(t, "after a restart", "failing request-failing push")
		testkit.NoError(t, r.acknowledgeCondition(id, false))
		r.monitorFor(time.Hour)
		r.wantConditions()
		r.wantAlerts(t, "at the end", "resolved failing request-failing push: resolved by the operator's acknowledgement")
	}
	testkit.ErrorIs(t, "with no open alert", r.acknowledgeCondition("alert-unconfirmed", false), errkind.ErrNotFound)
}

// With nothing active, an acknowledgement does not find its condition, and any other ID is refused.
func TestAcknowledgeAcceptsTheDeclaredConditions(t *testing.T) {
	t.Parallel()
	r := newRestartableRig(t)
	for _, k := range health.Kinds() {
		want := errkind.ErrRefused
		if k.Acknowledge != "" {
			want = errkind.ErrNotFound
		}
		testkit.ErrorIs(t, k.ID, r.acknowledgeCondition(k.ID, true), want)
	}
}

func TestBucketAlertWaitsForTheBucket(t *testing.T) {
	t.Parallel()
	r := newRestartableRig(t)
	const alert = "offsite-failed bucket"
	r.Update(func(tx store.Tx) error {
		return store.SetStateJSON(tx, "alarm", health.Ledger{Alerted: map[string]time.Time{alert: r.Now()},
			Episodes: map[string]health.AlertedEpisode{alert: {ID: "bucket-failing", Since: r.Now()}}})
	})
	r.restartCleanly(func(*service.Options) {})
	r.wantAlerts(t, "before the first sync")
	r.restartCleanly(func(o *service.Options) { o.Offsite = nil })
	r.wantAlerts(t, "without the setting", "offsite-failed unset")
	testkit.NoError(t, r.acknowledgeCondition("bucket-unset", false))
	r.monitor()
	r.wantAlerts(t, "once that is acknowledged", "resolved "+alert, "resolved offsite-failed unset")
}
