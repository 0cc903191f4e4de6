package service_test

import (
	"bytes"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const (
	keyUnconfirmed = "key-unconfirmed"
	keyRefused     = "key-refused"
)

// rekey restarts the relay with a new key. Every host then stops pulling, until the test lets it run.
func (f *fleet) rekey() {
	if f.url != "" { // as the command does, it changes a copy of the database
		f.dir = filepath.Dir(f.backUp())
	}
	f.stop(false)
	f.clock.Advance(time.Second)
	next, st := admintest.NewKey(), admintest.OpenSQLite(f.t, sqlite.Options{Dir: f.dir, Key: f.key.Public(), Now: f.clock.Now})
	testkit.Must(st.Rekey(f.t.Context(), f.key.Public(), next, f.clock.Now(), "ann", "a test", nil))
	testkit.NoError(f.t, st.Close())
	f.key = next
	f.loadDatabase()
	f.clock.Advance(time.Second)
	f.start()
	for _, m := range f.hosts {
		m.running = false
	}
}

// wantUnconfirmed checks the list of hosts and both conditions, at every process.
func (f *fleet) wantUnconfirmed(when string, refused bool, hosts ...*machine) {
	f.t.Helper()
	var names, labels []string
	for _, m := range hosts {
		names, labels = append(names, m.Name), append(labels, m.label())
	}
	for _, r := range f.nodes {
		testkit.Equal(f.t, when+": the list", r.hostNames(admin.EnrolmentFilter{Unconfirmed: true}), strings.Join(names, " "))
		testkit.Equal(f.t, when+": "+keyRefused, r.hasCondition(keyRefused), refused)
		if len(hosts) == 0 {
			testkit.Equal(f.t, when+": the notice", r.conditionText(keyUnconfirmed), "")
			continue
		}
		command := "; on each of them, run this with the relay's URL: agentmbx relay set URL --key " + f.key.Public().Fingerprint()
		testkit.Contains(f.t, when+": the notice", r.conditionText(keyUnconfirmed), ": "+strings.Join(labels, ", ")+command)
	}
}

func (f *fleet) wantNoneOnline(when string) {
	f.t.Helper()
	for _, r := range f.nodes {
		testkit.Equal(f.t, when+": the online hosts", r.hostNames(admin.EnrolmentFilter{Presence: relay.Online}), "")
		testkit.Equal(f.t, when+": their number", testkit.Must(r.Status(f.t.Context())).Hosts.Online, 0)
	}
}

func TestRekeyListsHostsUntilTheyCollectMail(t *testing.T) {
	onFleets(t, func(t *testing.T, f *fleet) {
		asleep, never, online, revoked := f.enrol("asleep"), f.enrol("never"), f.enrol("online"), f.enrol("revoked")
		never.running = false
		f.halt(asleep)
		f.run(6 * time.Minute)
		f.rekey()
		f.revoke(revoked)
		f.wantUnconfirmed("at once", false, asleep, never, online)
		f.wantNoneOnline("at once")
		f.run(time.Minute)
		f.wantNoneOnline("after a heartbeat")
		f.restart(time.Minute)
		f.run(6 * time.Minute)
		f.wantUnconfirmed("settled", true, asleep, never, online)
		f.wantAlerts(keyRefused, "settled", "no host has collected mail")
		f.restart(time.Hour)
		f.wantUnconfirmed("after a restart", true, asleep, never, online)
		f.run(6 * time.Minute)
		f.wantAlerts(keyRefused, "after a restart")

		asleep.running = true
		f.run(2 * time.Minute)
		f.wantUnconfirmed("one has confirmed", false, never, online)
		f.wantAlerts(keyRefused, "one has confirmed", "resolved")
		f.restart(time.Minute)
		asleep.running = false
		f.leader().rotateHost(asleep)
		f.enrol("later").running = false
		f.run(10 * time.Minute)
		f.wantUnconfirmed("it sleeps again", false, never, online)

		online.running = true
		f.revoke(never)
		f.run(time.Minute)
		f.wantUnconfirmed("at the end", false)
	})
}

func TestRekeyIsAcknowledgedUntilTheNext(t *testing.T) {
	for _, id := range []string{keyUnconfirmed, keyRefused} {
		t.Run(id, func(t *testing.T) {
			onFleets(t, func(t *testing.T, f *fleet) {
				a, b := f.enrol("a"), f.enrol("b")
				testkit.ErrorIs(t, "without a rekey", f.last().acknowledgeCondition(id, false), errkind.ErrNotFound)
				f.rekey()
				f.run(6 * time.Minute)
				testkit.NoError(t, f.last().acknowledgeCondition(id, true))
				f.wantUnconfirmed("after a dry run", true, a, b)
				testkit.NoError(t, f.last().acknowledgeCondition(id, false))
				f.restart(time.Minute)
				f.run(6 * time.Minute)
				f.leader().wantConditions()
				testkit.Equal(t, "the list", f.leader().hostNames(admin.EnrolmentFilter{Unconfirmed: true}), "a b")

				a.running = true
				f.run(time.Minute)
				f.rekey()
				f.run(6 * time.Minute)
				f.wantUnconfirmed("after a second rekey", true, a, b)
			})
		})
	}
}

func TestRekeyAlertsAfterAnHour(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "")
	quick, slow := f.enrol("quick"), f.enrol("slow")
	f.rekey()
	quick.running = true
	f.run(time.Hour)
	f.wantAlerts("key-", "within an hour")
	f.run(time.Minute)
	f.wantAlerts("key-", "after an hour", "changed: "+slow.label()+";")
	testkit.EqualSlices(t, "the problems", testkit.Must(f.leader().Status(t.Context())).Problems, nil)
	slow.running = true
	f.run(2 * time.Minute)
	f.wantAlerts("key-", "confirmed", "resolved")
}

func TestKeyIsNotRefusedOnceAnyHostHasCollectedMail(t *testing.T) {
	onFleets(t, func(t *testing.T, f *fleet) {
		for i := range 13 {
			f.enrol(fmt.Sprintf("host-%02d", i))
		}
		f.rekey()
		f.run(6 * time.Minute)
		testkit.Contains(t, "the notice", f.leader().conditionText(keyUnconfirmed), f.hosts[9].label()+" and others, which agentmbx relay admin hosts --unconfirmed lists")
		testkit.Equal(t, "refused", f.leader().hasCondition(keyRefused), true)
		f.last().pullAs(f.hosts[12])
		f.run(10 * time.Minute)
		testkit.Equal(t, "refused, while the only confirmed host sleeps", f.leader().hasCondition(keyRefused), false)
		f.restart(time.Minute)
		f.run(6 * time.Minute)
		testkit.Equal(t, "refused after a restart", f.leader().hasCondition(keyRefused), false)
		f.last().pullAs(f.hosts[0])
		f.last().pullAs(f.hosts[5])
		f.run(time.Minute)
		f.wantUnconfirmed("ten are left", false, append(f.hosts[1:5:5], f.hosts[6:12]...)...)
	})
}

//test:slow
func TestRekeyOfALargeFleet(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "")
	var hosts []store.Enrolment
	for i := range 2100 {
		hosts = append(hosts, store.Enrolment{Name: fmt.Sprintf("host-%04d", i), Key: key(fmt.Sprint(i))})
	}
	f.leader().AddHosts(hosts...)
	last := f.enrol("last")
	f.rekey()
	for _, e := range hosts {
		testkit.Must(relaytest.Pull(t.Context(), f.leader().Relay, relay.Caller{Enrolment: e}, relay.PullQuery{}))
	}
	f.run(62 * time.Minute)
	f.wantUnconfirmed("only the last is left", false, last)
	f.wantAlerts("key-", "after an hour", last.label())
	f.restart(time.Minute)
	f.run(3 * time.Minute)
	f.wantUnconfirmed("after a restart", false, last)
	f.wantAlerts("key-", "while it searches again")
}

func TestRekeyThatAnEarlierReleaseServedRaisesNothing(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "")
	f.enrol("laptop")
	f.run(time.Minute)
	f.rekey()
	f.run(time.Minute)
	f.leader().Update(func(tx store.Tx) error { // as 0.12.0 rewrites the row after a rollback
		return tx.SetState(state.Uptime, bytes.Replace(testkit.Must(tx.State(state.Uptime)), []byte(`,"has_presence":true`), nil, 1))
	})
	f.stop(true)
	f.start()
	f.run(10 * time.Minute)
	f.wantUnconfirmed("upgraded", false)
	f.restart(time.Minute)
	f.wantUnconfirmed("restarted", false)
}
