package service_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const hostAway = alert.KindHostAway

// addServers enrols watched hosts, and lets the relay settle.
func (f *fleet) addServers(names ...string) (list []*machine) {
	for _, name := range names {
		list = append(list, f.watch(f.enrol(name), relay.MinWatchAfter))
	}
	f.run(11 * time.Minute)
	return list
}

// halt stops a host after a last pull, and returns the time of that as alerts show it.
func (f *fleet) halt(m *machine) string {
	f.leader().pullAs(m)
	m.running = false
	return display.Time(f.clock.Now())
}

func TestWatchedHostAlertsOnceAndResolves(t *testing.T) {
	onFleets(t, func(t *testing.T, f *fleet) {
		server := f.addServers("server")[0]
		f.enrol("laptop").running = false
		since := f.halt(server)
		f.run(10*time.Minute + 30*time.Second)
		f.wantAlerts(hostAway, "before its time")
		f.run(30 * time.Second)
		f.wantAlerts(hostAway, "after its time", "a watched host is offline: "+server.label()+" since "+since+";")
		status := testkit.Must(f.last().Status(t.Context()))
		testkit.Equal(t, "the counts", *status.Hosts, admin.HostCounts{Watched: 1, Away: 1})
		testkit.EqualSlices(t, "the problems", status.Problems, nil)

		f.restart(time.Hour)
		f.run(20 * time.Minute)
		f.wantAlerts(hostAway, "after a restart")
		server.running = true
		f.run(2 * time.Minute)
		f.wantAlerts(hostAway, "on its return", "resolved after 1h31m30s: a watched host is offline; "+server.label()+" is online again")
	})
}

func TestHostsThatGoTogetherShareAnAlert(t *testing.T) {
	onFleets(t, func(t *testing.T, f *fleet) {
		servers := f.addServers("a", "b", "c", "d")
		stopPair := func(pair []*machine) string {
			first := f.halt(pair[0])
			f.run(30 * time.Second)
			second := f.halt(pair[1])
			f.run(15 * time.Minute)
			return fmt.Sprintf("%s since %s, %s since %s", pair[0].label(), first, pair[1].label(), second)
		}
		firstPair := stopPair(servers[:2])
		f.wantAlerts(hostAway, "the first pair", firstPair)
		f.wantAlerts(hostAway, "a further pair", stopPair(servers[2:])+", "+firstPair)

		servers[0].running = true
		f.run(2 * time.Minute)
		f.wantAlerts(hostAway, "one has returned")
		since := f.halt(servers[0])
		f.run(12 * time.Minute)
		f.wantAlerts(hostAway, "it goes again", "offline: "+servers[0].label()+" since "+since)

		f.revoke(servers[0])
		f.watch(servers[1], 0)
		servers[2].running, servers[3].running = true, true
		f.run(2 * time.Minute)
		f.wantAlerts(hostAway, "none is away", " are online again")
	})
}

func TestAlertNamesTenHosts(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "")
	for _, m := range f.addServers("a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l") {
		f.halt(m)
	}
	f.run(15 * time.Minute)
	f.wantAlerts(hostAway, "twelve hosts", " and 2 more hosts")
}

// The host may have returned while the relay was down.
func TestReminderWaitsForHostsToReturn(t *testing.T) {
	onFleets(t, func(t *testing.T, f *fleet) {
		server := f.addServers("server")[0]
		f.halt(server)
		f.run(12 * time.Minute)
		f.wantAlerts(hostAway, "stopped", server.label())
		f.restart(oneDay)
		f.run(4 * time.Minute)
		f.wantAlerts(hostAway, "right after an outage")
		f.run(2 * time.Minute)
		f.wantAlerts(hostAway, "still away", server.label())
	})
}

// An alert that bypasses the store leaves no list of the hosts or queues that it covers.
func TestDirectAlertIsNotRepeated(t *testing.T) {
	t.Parallel()
	f, sent := newFleet(t, ""), new([]store.Alert)
	f.change = func(o *service.Options) {
		servicetest.ProcessOf(o).Has.Dispatcher = directRecorder{idleDispatcher{alert.New(alert.Options{})}, sent}
	}
	f.restart(0)
	server := f.addServers("server")[0]
	f.halt(server)
	service.ReportHealth(f.leader().Local, health.SchedulerFailing, errUnreachable)
	f.send(f.enrol("sender"), server, 9)
	f.leader().setQuota(relay.QuotaSubject{Host: server.Pub()}, 10)
	f.run(20 * time.Minute)
	for _, kind := range []string{hostAway, "queue-full"} {
		testkit.Equal(t, "the alerts of "+kind, len(slices.DeleteFunc(slices.Clone(*sent), func(a store.Alert) bool { return a.Kind != kind })), 1)
	}
}

// directRecorder is a dispatcher that keeps the alerts that bypass the store.
type directRecorder struct {
	idleDispatcher
	sent *[]store.Alert
}

func (d directRecorder) SendDirect(_ context.Context, a store.Alert) bool {
	*d.sent = append(*d.sent, a)
	return true
}

// wantExcused stops a server while an excuse lasts, and expects its alert only after that.
func (f *fleet) wantExcused(setExcuse func(on bool)) {
	server := f.addServers("server")[0]
	setExcuse(true)
	f.halt(server)
	f.run(20 * time.Minute)
	setExcuse(false)
	f.run(4 * time.Minute)
	testkit.Equal(f.t, "online while excused", f.leader().hostNames(admin.EnrolmentFilter{Presence: relay.Online}), "server")
	f.wantAlerts(hostAway, "excused")
	f.run(4 * time.Minute)
	f.wantAlerts(hostAway, "no longer excused", server.label())
}

func TestFailingPublicURLExcusesHosts(t *testing.T) {
	onFleets(t, func(t *testing.T, f *fleet) {
		f.wantExcused(func(on bool) {
			for _, r := range f.nodes {
				service.ReportHealth(r.Local, health.PublicURLFailing, map[bool]error{true: errUnreachable}[on])
			}
		})
	})
}

//test:slow
func TestReplicaThatRecordsNoPresenceExcusesHosts(t *testing.T) {
	t.Parallel()
	f := newFleet(t, pgtest.URL(t))
	f.wantExcused(func(on bool) {
		f.leader().Update(func(tx store.Tx) error {
			if !on {
				return tx.RemoveEntry(store.EntryReplica, "old")
			}
			errReport := store.PutEntry(tx, "replica-health", "old", map[string]time.Time{"at": f.clock.Now().Add(time.Hour)}, time.Hour)
			entry := store.Entry{Kind: store.EntryReplica, Key: "old", Value: []byte(`{"name":"old","version":"0.12.0"}`), Expires: f.clock.Now().Add(time.Hour)}
			return errors.Join(errReport, tx.PutEntry(entry))
		})
	})
}

func TestClockJumpRaisesOnlyTrueAlerts(t *testing.T) {
	for name, jump := range map[string]time.Duration{"forward": 30 * oneDay, "back": -30 * oneDay} {
		t.Run(name, func(t *testing.T) {
			onFleets(t, func(t *testing.T, f *fleet) {
				servers := f.addServers("running", "stopped")
				laptop := f.watch(f.enrol("laptop"), 8*time.Hour)
				f.halt(laptop)
				f.halt(servers[1])
				f.run(6 * time.Minute)
				f.clock.Advance(jump)
				f.check()
				f.run(4 * time.Minute)
				f.wantAlerts(hostAway, "after the jump")
				f.run(10 * time.Minute)
				f.wantAlerts(hostAway, "later", "offline: "+servers[1].label())
				testkit.Equal(t, "away", testkit.Must(f.last().Status(t.Context())).Hosts.Away, 1)
			})
		})
	}
}

func TestStagingCopyIgnoresTheHostsOfProduction(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "")
	server := f.addServers("server")[0]
	f.halt(server)
	f.rekey()
	f.run(time.Minute)
	f.change = asStaging
	f.restart(time.Minute)
	f.run(2 * time.Hour)
	for _, id := range []string{hostAway, keyUnconfirmed, keyRefused} {
		testkit.Equal(t, id, f.leader().conditionText(id), "")
	}
	f.wantAlerts(hostAway, "production's host")
	own := f.addServers("own")[0]
	since := f.halt(own)
	f.run(12 * time.Minute)
	f.wantAlerts(hostAway, "its own host", "offline: "+own.label()+" since "+since+";")
}

func TestAlarmsSaySinceWhenTheHostIsOffline(t *testing.T) {
	onFleets(t, func(t *testing.T, f *fleet) {
		sender, laptop, r := f.enrol("sender"), f.enrol("laptop"), f.leader()
		f.send(sender, laptop, 9)
		r.setQuota(relay.QuotaSubject{Host: laptop.Pub()}, 10)
		f.run(6 * time.Minute)
		f.clock.Advance(12 * oneDay)
		f.run(6 * time.Minute)
		testkit.Must(r.Relay.SweepConfirmed(t.Context()))
		testkit.Contains(t, "the queue of an online host", r.conditionText("queue-full"), "B; see agentmbx relay admin quotas")
		testkit.Contains(t, "the mail of an online host", r.expiryText(), "waits for "+laptop.label()+", and")
		since := f.halt(laptop)
		f.run(6 * time.Minute)
		testkit.Contains(t, "the queue", r.conditionText("queue-full"), ", and laptop has been offline since "+since)
		testkit.Contains(t, "the queue", r.conditionText("queue-full"), "; bring the host online")
		testkit.Contains(t, "the mail", r.expiryText(), "waits for laptop ("+laptop.Pub().Fingerprint()+", offline since "+since+")")
	})
}

func TestEndOfTheExpiryNoticeCountsExpiredMessages(t *testing.T) {
	t.Parallel()
	for expired, want := range map[int]string{0: "; no message expired meanwhile", 1: "; 1 message expired meanwhile", 3: "; 3 messages expired meanwhile"} {
		r := newCronRig(t)
		r.enrol("laptop", "collects")
		r.queueFor("laptop", store.KindEnvelope, 2, time.Hour) // they expire before the notice
		r.wait(2 * time.Hour)
		testkit.Must(r.Relay.SweepConfirmed(t.Context()))
		r.queueFor("collects", store.KindEnvelope, 1, 2*oneDay)
		r.queueFor("laptop", store.KindReceipt, 5, 2*oneDay)
		r.queueFor("laptop", store.KindEnvelope, min(expired, 1), 2*oneDay)
		r.queueFor("laptop", store.KindEnvelope, max(expired-1, 0), 2*oneDay+time.Hour)
		r.wait(2*oneDay - time.Hour)
		r.dropAlerts()
		r.monitor()
		r.wantAlerts(t, "urgent", expiringAlert)
		r.collect("collects")
		for range 2 {
			r.wait(time.Hour + time.Minute)
			testkit.Must(r.Relay.SweepConfirmed(t.Context()))
		}
		r.monitor()
		(&fleet{t: t, nodes: []*rig{r}}).wantAlerts(mailExpiring, "ended", want)
	}
}

func TestWatchedHostThatARestoreLostAlerts(t *testing.T) {
	onFleets(t, func(t *testing.T, f *fleet) {
		backup := f.backUp()
		server := f.addServers("server")[0]
		f.halt(server)
		f.restore(backup, false)
		f.start()
		f.run(9 * time.Minute)
		f.wantAlerts(hostAway, "before its time")
		f.run(4 * time.Minute)
		f.wantAlerts(hostAway, "after its time", server.label()+" (a restore lost its enrolment, so name it by its key, "+server.Pub().String()+")")
		f.watch(server, 0)
		f.run(2 * time.Minute)
		f.wantAlerts(hostAway, "without its mark", "resolved")
	})
}

func TestAlertSaysWhyAHostCannotPull(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "")
	servers := f.addServers("blocked", "refusing")
	f.rekey()
	testkit.Must(f.leader().Block(t.Context(), admin.BlockAction{Actor: "ann", Reason: "a test", Key: servers[0].Pub()}))
	f.run(13 * time.Minute)
	text := f.leader().conditionText(hostAway)
	testkit.Contains(t, "the notice", text, " (it is blocked), "+servers[1].label())
	testkit.Contains(t, "the notice", text, " (it has not confirmed the relay's new key)")
}

func TestLongerTimeEndsTheAlertUntilItHasPassed(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "")
	server := f.addServers("server")[0]
	f.halt(server)
	f.run(12 * time.Minute)
	f.wantAlerts(hostAway, "stopped", server.label())
	f.watch(server, 30*time.Minute)
	f.run(15 * time.Minute)
	f.wantAlerts(hostAway, "with more time", "changed or removed its mark")
	f.run(5 * time.Minute)
	f.wantAlerts(hostAway, "after that time", server.label())
}
