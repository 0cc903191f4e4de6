package service_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func (r *rig) setQuota(s relay.QuotaSubject, items int64) admin.QuotaResult {
	r.T.Helper()
	a := admin.QuotaAction{Action: admin.Action{Actor: "ann", Reason: "a test"}, QuotaSubject: s}
	result, err := r.SetQuota(r.T.Context(), admin.SetQuotaAction{QuotaAction: a, Quota: relay.Quota{Items: items}})
	testkit.NoError(r.T, err)
	return result
}

func TestQueueFullAlert(t *testing.T) {
	t.Parallel()
	r := newRig(t, withIdleDispatcher, withoutSchedules)
	// Each host has 8 items, and its quota sets how full that is.
	limit := func(host string, items int64) { r.setQuota(relay.QuotaSubject{Host: key(host)}, items) }
	check := func(what string, problem bool, alerts ...string) {
		t.Helper()
		r.Clock.Advance(time.Second)
		r.monitor()
		r.wantAlerts(t, what, alerts...)
		s, err := r.Status(t.Context())
		if got := strings.Contains(strings.Join(s.Problems, " "), "admin quotas"); err != nil || got != problem {
			t.Errorf("%s: got problems %q, %v; want a full queue: %t", what, s.Problems, err, problem)
		}
	}
	for i := range 15 {
		host := fmt.Sprint("h", i)
		r.enrol(host)
		r.Update(func(tx store.Tx) (err error) {
			for n := 0; err == nil && n < 8; n++ {
				_, err = put(tx, host, fmt.Sprint(n), "sender", r.Now())
			}
			return err
		})
	}
	limit("h0", 11)
	check("72%", false)
	limit("h0", 10)
	first := "queue-full: host h0 (" + key("h0").Fingerprint() + ") is nearly full (80%): 8 of 10 items, 8 B of 50 MiB; see agentmbx relay admin quotas"
	check("80%", true, first)
	check("the next check", true)
	limit("h0", 11)
	check("just below the threshold", false)
	limit("h0", 10)
	check("just above it again", true)
	r.Clock.Advance(24 * time.Hour)
	check("a day later", true, first)
	limit("h0", 12)
	check("drained", false, "resolved queue-full")
	limit("h0", 8)
	check("full", true, "queue-full: host h0 ("+key("h0").Fingerprint()+") is full and rejects mail: 8 of 8 items")
	limit("h1", 10)
	check("a second queue", true, "queue-full: host h1 ")
	for i := 2; i < 14; i++ {
		limit(fmt.Sprint("h", i), 8)
	}
	check("twelve more", true, "queue-full: host h10 ")
	limit("h14", 8)
	check("one more than are remembered", true)
}

// The queue of a host that is off fills up. It alerts once a day, and never stops the heartbeat,
// although this relay has no alert channel.
func TestHostThatIsOffForAWeek(t *testing.T) {
	t.Parallel()
	heartbeats := 0
	r := newRig(t, withoutSchedules, func(o *service.Options) {
		servicetest.ProcessOf(o).Has.Probes.Heartbeat = func(context.Context) error { heartbeats++; return nil }
	})
	r.enrol("laptop")
	r.setQuota(relay.QuotaSubject{Host: key("laptop")}, 7*24)
	for hour := range 7 * 24 {
		r.Update(func(tx store.Tx) error {
			_, err := put(tx, "laptop", fmt.Sprint(hour), "sender", r.Now())
			return err
		})
		before := heartbeats
		r.monitorFor(time.Hour)
		if heartbeats == before {
			t.Fatalf("got no heartbeat in hour %d", hour)
		}
	}
	r.wantAlerts(t, "from 80% on the sixth day", "queue-full", "queue-full")
	r.Update(func(tx store.Tx) error {
		_, err := tx.AckThrough(key("laptop"), testkit.Must(tx.Head(key("laptop"))))
		return err
	})
	r.monitor()
	r.wantAlerts(t, "once it is back", "resolved queue-full")
	r.wantConditions()
}

func TestQuotasListAndWarnings(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.AddHosts(store.Enrolment{Key: key("a"), Name: "a", Account: "acme", AuthorizedBy: "test"})
	r.put("a", "1", "sender")
	host, account := relay.QuotaSubject{Host: key("a")}, relay.QuotaSubject{Account: "acme"}
	for _, tt := range []struct {
		subject relay.QuotaSubject
		items   int64
		want    string
	}{
		{host, 1, "queued mail is kept"},
		{host, 20_000, "account acme is still limited to 10,000 items"},
		{account, 30_000, "each host of the account is still limited to 10,000 items"},
		{host, 4, "[]"},
	} {
		if got := fmt.Sprint(r.setQuota(tt.subject, tt.items).Warnings); !strings.Contains(got, tt.want) {
			t.Errorf("a quota of %d: got warnings %s; want %s", tt.items, got, tt.want)
		}
	}
	for _, subject := range []relay.QuotaSubject{{}, host} {
		q, err := r.Quotas(t.Context(), subject)
		if err != nil || len(q.Items) != 2 || q.Items[0].Percent != 25 || q.Items[1].Limit.Items != 30_000 || q.Defaults.Host.Items != 10_000 {
			t.Errorf("got %+v, %v; want the host, its account and the defaults", q, err)
		}
	}
	page, err := r.Queues(t.Context(), admin.QueueFilter{Paging: admin.Paging{Limit: 1}})
	if err != nil || page.Items[0].Limit.Items != 4 || page.Items[0].Percent != 25 {
		t.Errorf("got %+v, %v; want the queue at 25%% of 4 items", page, err)
	}
	if _, err := r.Quotas(t.Context(), relay.QuotaSubject{Host: key("a"), Account: "acme"}); !errors.Is(err, errkind.ErrBadRequest) {
		t.Errorf("a host and an account: got %v; want a bad request", err)
	}
}

func TestHeartbeatAndShutdownRecordStats(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.enrol("a")
	r.refusedPush("a", "no such kind")
	r.RunJob(admin.JobHeartbeat, nil)
	r.Clock.Advance(time.Minute)
	r.refusedPush("a", "no such kind")
	testkit.NoError(t, r.Stopped(t.Context()))
	stopped := relay.Detached(relay.Options{Store: r.Store, Now: r.Now})
	report, err := stopped.Stats(t.Context(), r.Now().Add(-time.Hour), 0)
	if total := report.Total; err != nil || total.UpMinutes != 2 || total.Values.Rejected != 2 {
		t.Errorf("got %+v, %v; want 2 rejected items in 2 minutes", total, err)
	}
	if _, err := r.Stats(t.Context(), admin.StatsFilter{StepSeconds: 1<<55 + 60}); !errors.Is(err, errkind.ErrBadRequest) {
		t.Errorf("a step that overflows: got %v; want a bad request", err)
	}
}
