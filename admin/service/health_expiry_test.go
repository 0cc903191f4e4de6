package service_test

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const (
	mailExpiring  = "mail-expiring"
	expiringAlert = "degraded mail-expiring: uncollected mail is close to its expiry: it waits for "
	expiringEnded = "resolved degraded mail-expiring"
)

// queueFor queues n items, a millisecond apart, that are kept for life, or for ever if that is 0.
func (r *rig) queueFor(target, kind string, n int, life time.Duration) {
	r.T.Helper()
	r.Update(func(tx store.Tx) (err error) {
		now := r.Now()
		for i := 0; i < n && err == nil; i++ {
			it := store.Item{Target: key(target), Kind: kind, ID: fmt.Sprint(kind, life, now.UnixNano(), i), Sender: key("sender"), SenderHost: "sender",
				AcceptedAt: now.Add(time.Duration(i) * time.Millisecond), Wire: []byte("{}"), Hash: sha256.Sum256([]byte("{}"))}
			if life > 0 {
				it.ExpiresAt = it.AcceptedAt.Add(life)
			}
			_, err = tx.Insert(it)
		}
		return err
	})
}

func (r *rig) collect(host string) {
	r.Update(func(tx store.Tx) error {
		_, err := tx.AckThrough(key(host), testkit.Must(tx.Head(key(host))))
		return err
	})
}

// expiryText returns the text of the notice, or "".
func (r *rig) expiryText() string {
	for _, c := range testkit.Must(r.Status(r.T.Context())).Conditions {
		if c.ID == mailExpiring {
			return c.Text
		}
	}
	return ""
}

// wait lets time pass for a running relay, which suspects no clock jump.
func (r *rig) wait(d time.Duration) {
	r.Clock.Advance(d)
	testkit.NoError(r.T, r.Relay.WriteHeartbeat(r.T.Context()))
}

func (r *rig) acknowledgeExpiry(dryRun bool) error {
	_, err := r.Acknowledge(r.T.Context(), admin.AcknowledgeAction{Action: byAnn, ID: mailExpiring, DryRun: dryRun})
	return err
}

func named(host string) string { return host + " (" + key(host).Fingerprint() + ")" }

// The relay's retention is 14 days throughout, so the other lives are those of an earlier setting.
func TestExpiryNoticeFollowsTheLifeOfTheMessage(t *testing.T) {
	t.Parallel()
	for life, notice := range map[time.Duration]time.Duration{oneDay: 6 * time.Hour, 8 * oneDay: 2 * oneDay, 14 * oneDay: 3 * oneDay, 30 * oneDay: 3 * oneDay} {
		r := newCronRig(t)
		r.enrol("laptop")
		r.queueFor("laptop", store.KindEnvelope, 1, life)
		expiry := r.Now().Add(life)
		r.wantNoticesAfter(0)
		testkit.Equal(t, "the next expiry", display.Time(testkit.Must(r.Status(t.Context())).NextExpiry), display.Time(expiry))
		r.wantNoticesAfter(life - notice - time.Second)
		r.wantNoticesAfter(time.Second, mailExpiring)
		r.monitor()
		r.wantAlerts(t, "urgent", expiringAlert+named("laptop")+", and the first message is due to expire at "+display.Time(expiry))
		r.collect("laptop")
		r.wantNoticesAfter(0)
		r.monitor()
		r.wantAlerts(t, "collected", expiringEnded)
	}
}

func TestExpiryNoticeIsOnlyForWaitingMessages(t *testing.T) {
	t.Parallel()
	for name, open := range map[string]func(*testing.T, *admintest.Options){
		"SQLite": func(*testing.T, *admintest.Options) {},
		"PostgreSQL": func(t *testing.T, o *admintest.Options) {
			o.Store = pgtest.OpenCounting(t, postgres.Options{Key: o.Key.Public()})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := admintest.Options{Key: admintest.NewKey(), Clock: testkit.NewClock(time.Now().Add(time.Minute))}
			open(t, &o)
			r := &rig{Rig: admintest.New(t, o)}
			r.enrol("laptop", "revoked", "held", "old key")
			for _, host := range []string{"revoked", "held", "purged"} {
				r.queueFor(host, store.KindEnvelope, 1, time.Minute)
			}
			r.queueFor("laptop", store.KindReceipt, 1, time.Minute)
			r.queueFor("laptop", store.KindExpired, 1, time.Minute)
			r.queueFor("laptop", store.KindEnvelope, 1, 0)
			r.Update(func(tx store.Tx) error {
				_, errRevoke := tx.Revoke(key("revoked"), r.Now())
				_, errEarly := put(tx, "laptop", "before expiry began", "sender", r.Now().Add(-13*oneDay))
				return errors.Join(errRevoke, errEarly, tx.Hold(key("held"), testkit.Must(tx.Head(key("held"))), r.Now(), "test", "test"))
			})
			r.Clock.Advance(50 * time.Second)
			testkit.Equal(t, "the notice", r.expiryText(), "")
			testkit.Equal(t, "the next expiry", testkit.Must(r.Status(t.Context())).NextExpiry, time.Time{})

			r.queueFor("old key", store.KindEnvelope, 2, time.Minute)
			r.Update(func(tx store.Tx) error {
				_, err := tx.Rotate(store.Rotation{Old: key("old key"), New: key("new key"), Name: "old key", Record: []byte("{}"), At: r.Now()})
				return err
			})
			r.Clock.Advance(44 * time.Second)
			testkit.Equal(t, "the notice", r.expiryText(), "")
			r.Clock.Advance(time.Second)
			testkit.Contains(t, "the notice", r.expiryText(), "waits for old key ("+key("new key").Fingerprint()+"), and the first")
		})
	}
}

func TestAbsentHostsShareOneAlertADay(t *testing.T) {
	t.Parallel()
	r := newCronRig(t)
	for hour := range 40 {
		var hosts []string
		for i := range 25 {
			hosts = append(hosts, fmt.Sprintf("h%02d-%02d", hour, i))
		}
		r.enrol(hosts...)
		r.Update(func(tx store.Tx) (err error) {
			for _, host := range hosts {
				_, errPut := put(tx, host, host, "sender", r.Now())
				err = errors.Join(err, errPut)
			}
			return err
		})
		r.wait(time.Hour)
	}
	r.wait(11*oneDay - 40*time.Hour)
	for range 40 {
		r.monitorFor(time.Hour)
	}
	r.wantAlerts(t, "40 hours", expiringAlert+named("h00-00"), expiringAlert+named("h00-00"))
	testkit.Contains(t, "the notice", r.expiryText(), named("h00-04")+" and 995 more hosts")
}

func TestExpiredMailIsNotResolvedAsDelivered(t *testing.T) {
	t.Parallel()
	r := newCronRig(t)
	r.enrol("laptop")
	r.put("laptop", "report", "sender")
	r.wait(14*oneDay - time.Minute)
	r.monitor()
	r.wait(time.Minute)
	testkit.Must(r.Relay.Sweep(t.Context()))
	r.monitor()
	r.wantAlerts(t, "expired", expiringAlert, expiringEnded+": resolved after 1m15s: uncollected mail is close to its expiry; 1 message expired meanwhile")
}

func TestAcknowledgementCoversOnlyTheReportedMail(t *testing.T) {
	t.Parallel()
	r := newCronRig(t)
	r.enrol("laptop", "studio")
	for i, host := range []string{"laptop", "laptop", "studio", "laptop"} { // on days 0 to 3
		r.put(host, fmt.Sprint(i), "sender")
		r.wait(oneDay)
	}
	if err := r.acknowledgeExpiry(false); !errors.Is(err, errkind.ErrNotFound) {
		t.Errorf("without the notice: got %v; want ErrNotFound", err)
	}
	r.wantNoticesAfter(8*oneDay+time.Hour, mailExpiring) // day 12
	testkit.NoError(t, r.acknowledgeExpiry(true))
	r.wantConditions(mailExpiring)
	testkit.NoError(t, r.acknowledgeExpiry(false))
	r.wantConditions()

	r.wantNoticesAfter(oneDay, mailExpiring)
	testkit.Contains(t, "the notice", r.expiryText(), "waits for "+named("studio")+", and the first")
	r.collect("studio")
	r.wait(oneDay)
	testkit.Must(r.Relay.Sweep(t.Context()))
	r.wantConditions() // one of the acknowledged messages is left
	r.wait(oneDay)
	testkit.Must(r.Relay.Sweep(t.Context()))
	testkit.Contains(t, "the notice", r.expiryText(), named("laptop"))
}

func TestClockJumpRaisesNoExpiryNotice(t *testing.T) {
	t.Parallel()
	r := newCronRig(t)
	r.enrol("laptop")
	r.put("laptop", "report", "sender")
	r.wait(12 * oneDay)
	testkit.NoError(t, r.Relay.SuspectClock(t.Context(), "a test"))
	testkit.Equal(t, "the notice", r.expiryText(), "")
	testkit.Must(r.Relay.SweepConfirmed(t.Context()))
	r.monitor()
	r.wantAlerts(t, "trusted", expiringAlert)

	r.wait(-12 * oneDay)
	testkit.NoError(t, r.Relay.SuspectClock(t.Context(), "a test"))
	r.monitorFor(time.Minute)
	r.monitorFor(time.Minute)
	r.wantAlerts(t, "set back")
}

//test:slow
func TestReceiptsOnlyDelayTheExpiryNotice(t *testing.T) {
	t.Parallel()
	r := newCronRig(t)
	r.enrol("laptop")
	r.queueFor("gone", store.KindReceipt, 25_000, 14*oneDay)
	r.wait(time.Hour)
	r.put("laptop", "report", "sender")
	r.wait(12 * oneDay)
	for step, want := range []bool{false, false, true, true, true, true} {
		r.queueFor("gone", store.KindReceipt, 1, 14*oneDay+time.Duration(step)) // a busy relay keeps scanning
		testkit.Equal(t, fmt.Sprint("the notice after step ", step), r.expiryText() != "", want)
	}
	r.collect("laptop")
	for step, want := range []bool{true, true, false} {
		testkit.Equal(t, fmt.Sprint("collected, the notice after step ", step), r.expiryText() != "", want)
	}
}

//test:slow
func TestReplicasShareTheExpiryNotice(t *testing.T) {
	t.Parallel()
	c := newCluster(t, pgtest.URL(t))
	a, b := c.start("a"), c.start("b")
	a.enrol("laptop")
	a.queueFor("laptop", store.KindEnvelope, 1, time.Hour)
	a.Update(func(tx store.Tx) error {
		_, err := tx.Insert(store.Item{Target: key("laptop"), Kind: store.KindEnvelope, ID: "urgent", Sender: key("sender"), Wire: []byte("{}"),
			AcceptedAt: a.Now(), ExpiresAt: a.Now().Add(time.Millisecond)})
		return err
	})
	testkit.WaitUntil(t, "both have the notice", func() bool { return a.expiryText() != "" && b.expiryText() != "" })
	count := func() (n int) {
		for _, alert := range a.alerts() {
			if strings.HasPrefix(alert.Subject, mailExpiring) {
				n++
			}
		}
		return n
	}
	testkit.WaitUntil(t, "it alerts", func() bool { return count() > 0 })
	service.CheckHealth(t.Context(), a.Local)
	service.CheckHealth(t.Context(), b.Local)
	testkit.Equal(t, "the alerts", count(), 1)
	testkit.NoError(t, b.acknowledgeExpiry(false))
	testkit.Equal(t, "the other replica's notice", a.expiryText(), "")
}
